"""A git repository for tests, and a server for it that wants a password."""

import base64
import os
import ssl
import subprocess
import sys
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import TCPServer

LOGIN = "deploy:p@ss/word"


def commit(folder: Path, files: dict[str, str | Path]) -> str:
    """Commit these files to the branch main, and return the commit.  A Path makes a link."""
    for name, content in files.items():
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        (path.symlink_to if isinstance(content, Path) else path.write_text)(content)
    git = ["git", "-C", str(folder), "-c", "user.name=Test", "-c", "user.email=test@example.com"]
    for line in ("init -qb main", "add -A", "commit -qm change", "rev-parse HEAD"):
        done = subprocess.run(
            [*git, *line.split()], env={"PATH": os.environ["PATH"]}, capture_output=True, check=True
        )
    return done.stdout.decode().strip()


class Backend(BaseHTTPRequestHandler):
    """Passes requests to `git http-backend`."""

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.headers["Authorization"] != f"Basic {base64.b64encode(LOGIN.encode()).decode()}":
            self.wfile.write(
                b"HTTP/1.0 401 No\r\nWWW-Authenticate: Basic\r\nContent-Length: 0\r\n\r\n"
            )
            return
        path, _, query = self.path.partition("?")
        variables = {
            "GIT_PROJECT_ROOT": self.server.folder,
            "GIT_HTTP_EXPORT_ALL": "1",
            "GIT_PROTOCOL": self.headers.get("Git-Protocol", ""),
            "REQUEST_METHOD": self.command,
            "PATH_INFO": path,
            "QUERY_STRING": query,
            "CONTENT_TYPE": self.headers.get("Content-Type", ""),
        }
        reply = subprocess.check_output(["git", "http-backend"], input=body, env=variables)
        size = len(reply.partition(b"\r\n\r\n")[2])
        self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: %d\r\n%b" % (size, reply))

    def do_POST(self) -> None:
        self.do_GET()


if __name__ == "__main__":  # ADDRESS FOLDER; the folder has the repositories, ca.crt and key.pem
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(f"{sys.argv[2]}/ca.crt", f"{sys.argv[2]}/key.pem")
    TCPServer.allow_reuse_address = True
    server = TCPServer((sys.argv[1], 443), Backend)
    server.folder = sys.argv[2]
    server.socket = context.wrap_socket(server.socket, server_side=True)
    server.serve_forever()
