"""Prints the settings of a Compose service, so that it can be run without a container: service.py FILE SERVICE WHAT

If WHAT is "environment", prints NAME=VALUE lines. If it is "health", prints the script of the health check, which must
have the form [CMD, bash, -c, SCRIPT].
"""

import sys

from ruamel.yaml import YAML


def main():
    path, name, what = sys.argv[1:]
    with open(path, encoding="utf-8") as file:
        service = YAML(typ="safe").load(file)["services"][name]
    if what == "environment":
        for variable, value in service["environment"].items():
            print("%s=%s" % (variable, value))
    else:
        *shell, script = service["healthcheck"]["test"]
        if shell != ["CMD", "bash", "-c"]:
            raise SystemExit("%s: the health check of %s must use bash -c, got %s" % (path, name, shell))
        print(script.replace("$$", "$"))


main()
