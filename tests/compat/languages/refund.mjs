// Asks a claimonce worker for a refund. Usage: node refund.mjs QUEUE_URL ROW, where ROW is the refund's row as JSON.

import { SQSClient, SendMessageCommand } from "@aws-sdk/client-sqs";

const sqs = new SQSClient();
const text = (value) => ({ DataType: "String", StringValue: value });

// Sends a stored refund. Call it again after any error; the worker skips duplicates.
async function sendRefund(queueUrl, refund) {
  // JSON.stringify omits undefined fields, so older refunds keep the same body.
  const body = { cents: refund.cents, order: refund.order, note: refund.note ?? undefined };
  await sqs.send(new SendMessageCommand({
    QueueUrl: queueUrl,
    MessageBody: JSON.stringify(body),
    MessageAttributes: {
      "Idempotency-Key": text(`refund-${refund.id}`),
      "Operation-Name": text("refund"),
      "Operation-Created-At": text(new Date(refund.created * 1000).toISOString()),
    },
  }));
}

await sendRefund(process.argv[2], JSON.parse(process.argv[3]));
