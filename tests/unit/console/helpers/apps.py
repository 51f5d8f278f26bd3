"""The helpers of `test_apps` that other tests use too."""

import json

MARKUP = "<img src=x>"
TOML = f"""
[variables]
admin = "${{password}}"
db = "${{password}}"
title = "{MARKUP}"
[config]
env = ["ADMIN=${{admin}}", "DB=${{db}}", "TITLE=${{title}}", "SINCE=${{timestamp}}"]
mounts = [{{filePath = "a.ini", content = "${{timestamp}}"}}]
"""


def write_template(catalogue, domains='{serviceName = "web", port = 80}', **keys):
    folder = catalogue / "wiki"
    folder.mkdir(parents=True, exist_ok=True)
    web = {"image": "app:1", "env_file": ".env", "volumes": ["../files/a.ini:/a.ini:ro"], **keys}
    (folder / "docker-compose.yml").write_text(json.dumps({"services": {"web": web}}))
    (folder / "template.toml").write_text(f"{TOML}domains = [{domains}]")
    (folder / "meta.json").write_text(json.dumps({"description": f"Notes {MARKUP}"}))
