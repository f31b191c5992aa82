"""Starts ministack patched with three AWS behaviors that it lacks, and logs each IAM decision for the test.

ministack still checks the signature, finds the caller's policies and evaluates them.
"""
import functools
import json

from ministack import app
from ministack.core import iam_actions, iam_evaluator
from ministack.services import dynamodb

NEW_INDEX = {"ReadUnitsPerSecond": 12000, "WriteUnitsPerSecond": 4000, "Status": "ACTIVE"}


def around(module, name):
    """Replaces a ministack function with the decorated one, which receives the original as its first argument."""
    def replace(wrapper):
        setattr(module, name, functools.partial(wrapper, getattr(module, name)))
        return wrapper
    return replace


@around(iam_actions, "dynamodb_service_context")
def add_leading_keys(original, body):
    """Adds dynamodb:LeadingKeys, without which every ForAllValues condition would pass.

    Queries are skipped because no policy restricts their keys.
    """
    request = json.loads(body)
    parts = [request]
    for entries in [request.get("TransactItems", []), *request.get("RequestItems", {}).values()]:
        parts += [part for entry in entries for part in entry.values()]
    items = [part[field] for part in parts for field in ("Item", "Key") if field in part]
    # The partition key is "id" in the records table and "operation" in the audit table.
    keys = [item["operation" if "entry_at" in item else "id"]["S"] for item in items]
    return original(body) | ({"dynamodb:LeadingKeys": keys} if keys else {})


@around(iam_actions, "extract_iam_action")
def authorize_batches_as_single_calls(original, service, *request):
    """https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-batch-api-actions.html"""
    action = original(service, *request)
    return action.removesuffix("Batch") if action and service == "sqs" else action


@around(dynamodb, "_create_table")
@around(dynamodb, "_update_table")
def keep_warm_throughput(original, request):
    """Stores the warm throughput, which ministack accepts but discards."""
    response = original(request)
    if response[0] != 200:
        return response
    table = dynamodb._tables[request["TableName"]]
    indexes = {index["IndexName"]: index for index in table.get("GlobalSecondaryIndexes", [])}
    for index in indexes.values():  # AWS reports this field for every index, and the provider waits for it.
        index.setdefault("WarmThroughput", NEW_INDEX)
    updates = request.get("GlobalSecondaryIndexUpdates", [])
    if any("Delete" in update for update in updates):
        print("index deleted", flush=True)
    for part in [request, *request.get("GlobalSecondaryIndexes", []), *(p for u in updates for p in u.values())]:
        if "WarmThroughput" in part:
            target = indexes[part["IndexName"]] if "IndexName" in part else table
            target["WarmThroughput"] = part["WarmThroughput"] | {"Status": "ACTIVE"}
    return response


@around(iam_evaluator, "enforce")
def log_decision(original, access_key, action, service, region, resource_arn="*", service_context=None):
    denial = original(access_key, action, service, region, resource_arn, service_context)
    user = iam_evaluator.caller_arn().split("/")[-1]
    keys = (service_context or {}).get("dynamodb:LeadingKeys", [])
    print("denied" if denial else "allowed", user, action, resource_arn, *keys, flush=True)
    return denial


@around(app, "_port_is_bindable")
def leave_port_443_alone(original, host, port):
    return port != 443 and original(host, port)


app.main()
