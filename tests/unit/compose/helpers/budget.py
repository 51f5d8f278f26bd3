"""The helpers of `test_budget` that other tests use too."""

from collections.abc import Mapping

from swarmd import compose

WEB = "services: {web: {image: busybox, %s}}\n"
DOUBLING = "A0=xxxxxxxx\n" + "".join(f"A{n + 1}=${{A{n}}}${{A{n}}}\n" for n in range(40))


def load(texts: Mapping[str, str]) -> compose.Loaded:
    def read(name: str) -> str:
        if name not in texts:
            raise FileNotFoundError(name)
        return texts[name]

    return compose.load([("0.yml", texts["0.yml"])], {"LONG": "x" * 100_000}, read_file=read)


def aliased(first: str, form: str, levels: int) -> str:
    more = (f"x-{n + 1}: &a{n + 1} {form % ', '.join([f'*a{n}'] * 9)}\n" for n in range(levels))
    return f"x-0: &a0 {first}\n" + "".join(more)


MULTIPLYING = {
    "merges of nothing": {"0.yml": WEB % "" + aliased("{}", "{<<: [%s]}", 11)},
    "a long text": {"0.yml": WEB % "" + aliased("$$x" * 30_000, "[%s]", 5)},
    "a long key": {"0.yml": WEB % "" + aliased("{? %s: 1}" % ("x" * 90_000), "[%s]", 4)},
    "a text of dollars": {"0.yml": WEB % "" + aliased("$$" * 10_000, "[%s]", 2)},
    "includes": {
        **{f"{n}.yml": f"include: [{n + 1}.yml, {n + 1}.yml]\n" for n in range(26)},
        "26.yml": WEB % "",
    },
    "documents": {"0.yml": "---\nx-a: 1\n" * 5000},
    "a long variable": {"0.yml": WEB % f"command: '{'$LONG' * 10_000}'"},
    "open braces": {"0.yml": WEB % "env_file: e", "e": "export A=" + "${" * 50_000},
    "doubling variables": {"0.yml": WEB % "env_file: e", "e": "export " + DOUBLING},
    "one env file": {"0.yml": WEB % f"env_file: [{'e, ' * 1000}]", "e": "A=1\n" * 1000},
    "port ranges": {"0.yml": WEB % f"ports: [{'1-65535, ' * 200}]"},
    "one base": {
        "0.yml": f"services:\n  s: {{image: busybox, command: [{'a, ' * 5000}]}}\n"
        + "".join(f"  s{n}: {{extends: s}}\n" for n in range(1000))
    },
}
