"""Asks a claimonce worker for a refund. Usage: refund.py QUEUE_URL ROW, where ROW is the refund's row as JSON."""

import json
import sys
from datetime import datetime, timezone

import boto3

sqs = boto3.client("sqs")


def send_refund(queue_url, refund):
    """Sends a stored refund. Call it again after any error; the worker skips duplicates."""
    body = {"order": refund["order"], "cents": refund["cents"]}
    if refund.get("note") is not None:  # Omit an unset field so that older refunds keep the same body.
        body["note"] = refund["note"]
    created = datetime.fromtimestamp(refund["created"], timezone.utc)  # The time zone is required.
    attributes = {
        "Idempotency-Key": f"refund-{refund['id']}",
        "Operation-Name": "refund",
        "Operation-Created-At": created.isoformat(),
    }
    sqs.send_message(
        QueueUrl=queue_url,
        MessageBody=json.dumps(body),
        MessageAttributes={name: {"DataType": "String", "StringValue": v} for name, v in attributes.items()},
    )


if __name__ == "__main__":
    send_refund(sys.argv[1], json.loads(sys.argv[2]))
