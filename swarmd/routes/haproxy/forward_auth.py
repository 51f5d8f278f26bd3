"""Asks an auth service whether a request may pass.

Lua sends the auth request, called a question here, to a second frontend of the same process.  That
way HAProxy chooses the task, speaks its protocol, keeps the connection and validates the answer, and
Lua parses only HAProxy's own output.  Lua's `core.httpclient` is missing in 2.4, and has crashed
later versions (HAProxy's issues 1958 and 2037).
"""

import re
from collections.abc import Iterable, Iterator

from swarmd.ports.proxy import ForwardAuth, ProxyRoute

#: The suffix of the backend through which an auth service gets its questions.
AUTH_SUFFIX = ".auth"
_TIMEOUT_S = 10
#: Each open question takes one of the proxy's connections.  The limit keeps a hung auth service
#: from taking those that other routes need.
_MAX_OPEN_QUESTIONS = 2000
#: A client's headers with these prefixes never reach a guarded service.
_IDENTITY_PREFIXES = ("remote-", "x-auth-request-", "x-authentik-", "x-remote-", "x-webauth-")
#: These headers of the client are kept, because the auth service needs them even if its answer
#: replaces them.
_CREDENTIALS = ("authorization", "cookie")
#: If a route names this header, the client gets the cookies of an answer that admits it.
_SET_COOKIE = "set-cookie"
#: The limit for all those cookies together. oauth2-proxy splits a session into several of 4 KiB.
_MAX_COOKIE_BYTES = 16 << 10

LUA = (
    f"local MAX_COOKIE_BYTES = {_MAX_COOKIE_BYTES}"
    r"""
local MAX_PAGE_BYTES = 24 * 1024
-- The backend's time-outs come first, also while the service wakes from zero.
local SOCKET_TIMEOUT_S = 90

local function to_set(names)
    local set = {}
    for name in names:gmatch("[^, ]+") do
        set[name] = true
    end
    return set
end

local HOP_HEADERS = to_set("connection keep-alive te trailer transfer-encoding upgrade content-length")
-- An auth service may prefer X-Original-URL to the headers that the proxy sets.
local NOT_ASKED = to_set("host expect x-forwarded-host x-original-url x-original-uri x-original-method")

local function build_question(txn, backend, host, path)
    local lines = {
        "GET " .. path .. " HTTP/1.1",
        "swarmd-backend: " .. backend,
        "host: " .. host,
        "connection: close",
        -- "A.test." has the route of "a.test", so it must meet the same rules.
        "x-forwarded-host: " .. txn.sf:req_fhdr("host"):lower():gsub("%.+%f[:\0]", ""),
        "x-forwarded-method: " .. txn.sf:method(),
        "x-forwarded-uri: " .. txn.sf:pathq(),
    }
    for name, values in pairs(txn.http:req_get_headers()) do
        local key = name:gsub("%W", "-")
        if not (HOP_HEADERS[key] or NOT_ASKED[key]) then
            for index = 0, #values do
                table.insert(lines, name .. ": " .. values[index])
            end
        end
    end
    return table.concat(lines, "\r\n") .. "\r\n\r\n"
end

-- The status and the headers of the final answer; nil if there is none.
local function read_head(socket)
    local status = tonumber((socket:receive("*l") or ""):match("^HTTP/1%.%d (%d+)") or "")
    local headers = {}
    while status do
        local line = socket:receive("*l")
        if line == "" and status < 200 then
            return read_head(socket)
        elseif line == "" then
            return status, headers
        end
        local name, value = (line or ""):match("^([^:]+): ?(.*)")
        if not name then
            return nil
        end
        headers[name] = headers[name] or {}
        table.insert(headers[name], value)
    end
end

-- nil if it is too long.
local function read_page(socket, headers)
    local page = socket:receive(MAX_PAGE_BYTES + 1) or ""
    if #page > MAX_PAGE_BYTES then
        return nil
    elseif not headers["transfer-encoding"] then
        return page
    end
    local chunks, position = {}, 1
    while true do
        local digits, first = page:match("^(%x+)\r\n()", position)
        if not digits then
            return table.concat(chunks)
        end
        position = first + tonumber(digits, 16) + 2
        table.insert(chunks, page:sub(first, position - 3))
    end
end

local function ask(question)
    local socket = core.tcp()
    local status, headers, page
    socket:settimeout(SOCKET_TIMEOUT_S)
    if socket:connect("unix@/auth.sock") and socket:send(question) then
        status, headers = read_head(socket)
        page = status and read_page(socket, headers)
    end
    socket:close()
    return status, headers, page
end

core.register_action("forward_auth", {"http-req"}, function(txn, backend, host, path, copied)
    local status, headers, page = ask(build_question(txn, backend, host, path))
    -- 404 and 405 say that the question's path is wrong, and nothing about the client.
    if not status or status >= 500 or status == 404 or status == 405 then
        return act.CONTINUE
    elseif status < 300 then
        if to_set(copied)["set-cookie"] and headers["set-cookie"] then
            local cookies = table.concat(headers["set-cookie"], "\n")
            if #cookies > MAX_COOKIE_BYTES then
                return act.CONTINUE
            end
            txn:set_var("txn.auth_cookies", cookies)
        end
        for name in pairs(to_set(copied)) do
            txn.http:req_del_header(name)
            for _, value in ipairs(headers[name] or {}) do
                txn.http:req_add_header(name, value)
            end
        end
        txn:set_var("txn.is_authorized", 1)
        return act.CONTINUE
    end
    for name in pairs(HOP_HEADERS) do
        headers[name] = nil
    end
    if not page then
        page = "The auth service has refused the request, and its page is too long to show.\n"
        headers["content-type"], headers["content-encoding"] = {"text/plain"}, nil
    end
    txn:done({status = status, headers = headers, body = page})
end, 4)

core.register_action("add_auth_cookies", {"http-res"}, function(txn)
    for cookie in txn:get_var("txn.auth_cookies"):gmatch("[^\n]+") do
        txn.http:res_add_header("set-cookie", cookie)
    end
end)
"""
)


def build_sections(routes: Iterable[ProxyRoute], root: str) -> Iterator[str]:
    """Yield the second frontend, whose socket is in the worker's `root` directory."""
    if any(route.forward_auth for route in routes):
        yield "frontend forward-auth"
        yield f"    bind unix@{root}/auth.sock uid 65534 mode 600"
        yield "    use_backend %[req.fhdr(swarmd-backend,1)]"


def build_identity_rules(names: Iterable[str]) -> Iterator[str]:
    """Yield the rules that remove a client's identity headers: the usual ones and those in `names`."""
    extra_names = (
        name for name in names if not (name.startswith(_IDENTITY_PREFIXES) or name in _CREDENTIALS)
    )
    choices = "|".join((*_IDENTITY_PREFIXES, *(f"{name}$" for name in extra_names)))
    # CGI and WSGI take `_` for `-`, and PHP also `.`.
    pattern = f"'^({re.sub('[-_]', '[^a-z0-9]', choices)}|x[^a-z0-9-]forwarded)'"
    yield f"http-request del-header {pattern} -m reg"
    # A proxy in the task would drop the headers that the Connection header names.
    yield f"http-request deny deny_status 400 if {{ req.hdr(connection) -m reg -i {pattern} }}"


def build_rules(auth: ForwardAuth, backend: str) -> Iterator[str]:
    """Yield the rules of a guarded route.

    HAProxy goes on after an error in Lua, so a rule denies every request that Lua has not admitted.
    """
    # oauth2-proxy would read //admin/public as the path /public of the host "admin".
    yield "http-request set-path %[path,regsub(/+,/,g)] if { path -m sub // }"
    copied = ",".join(auth.headers) or ","  # an argument cannot be empty
    arguments = f"{backend}{AUTH_SUFFIX} {auth.host} '{auth.path}' {copied}"
    yield f"http-request lua.forward_auth {arguments}"
    yield "acl is_authorized var(txn.is_authorized) -m found"
    yield "http-request set-log-level err unless is_authorized"
    yield "http-request deny deny_status 503 unless is_authorized"
    if _SET_COOKIE in auth.headers:
        yield "http-response lua.add_auth_cookies if { var(txn.auth_cookies) -m found }"


def count_cookie_bytes(routes: Iterable[ProxyRoute]) -> int:
    """Return the room that an answer's buffer must leave for the cookies of auth services."""
    auths = filter(None, (route.forward_auth for route in routes))
    return _MAX_COOKIE_BYTES if any(_SET_COOKIE in auth.headers for auth in auths) else 0


def build_server_rules(route: ProxyRoute) -> Iterator[str]:
    """Yield the rules of the backend that gets the questions."""
    yield f"timeout server {min(route.timeout_s, _TIMEOUT_S)}s"
    yield f"http-request deny deny_status 503 if {{ be_conn gt {_MAX_OPEN_QUESTIONS} }}"
    yield "http-request del-header swarmd-backend"
    yield f"http-request set-var(txn.host) str({route.host.removeprefix('*.')})"
    yield "http-reuse always"  # each question is the first request of its connection
