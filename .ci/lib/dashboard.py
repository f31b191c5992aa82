"""Prints the queries of a Grafana dashboard as Prometheus rules, with the dashboard's variables filled in."""

import json
import sys

VARIABLES = {"$__rate_interval": "5m", "$__range": "6h", "$job": ".*", "$operation": ".*"}


def queries(panel):
    for target in panel.get("targets", []):
        yield target["expr"]
    for inner in panel.get("panels", []):
        yield from queries(inner)


def main():
    with open(sys.argv[1], encoding="utf-8") as file:
        dashboard = json.load(file)
    rules = []
    for panel in dashboard["panels"]:
        for expr in queries(panel):
            for name, value in VARIABLES.items():
                expr = expr.replace(name, value)
            rules.append({"record": "dashboard:query%d" % len(rules), "expr": expr})
    if not rules:
        raise SystemExit("%s has no queries" % sys.argv[1])
    json.dump({"groups": [{"name": "dashboard", "rules": rules}]}, sys.stdout)  # JSON is valid YAML.


main()
