# The settings are in queues.json, with which a test runs a worker and its check of the queue.
# FIFO queues always have high throughput. SQS then deduplicates only within a group, but workers deduplicate by key.
locals {
  settings = jsondecode(file("${path.module}/queues.json"))

  # The dead letters of refunds go to refunds-dlq, those of refunds.fifo to refunds-dlq.fifo: SQS wants both of one kind.
  dead_letters = {
    for name in var.queues : name => endswith(name, ".fifo") ? "${trimsuffix(name, ".fifo")}-dlq.fifo" : "${name}-dlq"
  }
}

resource "aws_sqs_queue" "dead_letters" {
  for_each = local.dead_letters

  name                      = each.value
  fifo_queue                = endswith(each.value, ".fifo")
  deduplication_scope       = endswith(each.value, ".fifo") ? local.settings.fifo.DeduplicationScope : null
  fifo_throughput_limit     = endswith(each.value, ".fifo") ? local.settings.fifo.FifoThroughputLimit : null
  max_message_size          = local.settings.dead_letters.MaximumMessageSize
  message_retention_seconds = local.settings.dead_letters.MessageRetentionPeriod
  sqs_managed_sse_enabled   = true
}

resource "aws_sqs_queue" "work" {
  for_each = var.queues

  name                       = each.value
  fifo_queue                 = endswith(each.value, ".fifo")
  deduplication_scope        = endswith(each.value, ".fifo") ? local.settings.fifo.DeduplicationScope : null
  fifo_throughput_limit      = endswith(each.value, ".fifo") ? local.settings.fifo.FifoThroughputLimit : null
  max_message_size           = local.settings.queue.MaximumMessageSize
  message_retention_seconds  = local.settings.queue.MessageRetentionPeriod
  receive_wait_time_seconds  = local.settings.queue.ReceiveMessageWaitTimeSeconds
  visibility_timeout_seconds = local.visibility[each.key]
  sqs_managed_sse_enabled    = true

  redrive_policy = jsonencode({
    deadLetterTargetArn = aws_sqs_queue.dead_letters[each.key].arn
    maxReceiveCount     = local.settings.maxReceiveCount
  })
}

# By default, any queue of the account can add dead letters, which a redrive would then give to the worker.
resource "aws_sqs_queue_redrive_allow_policy" "dead_letters" {
  for_each = var.queues

  queue_url = aws_sqs_queue.dead_letters[each.key].url
  redrive_allow_policy = jsonencode({
    redrivePermission = "byQueue"
    sourceQueueArns   = [aws_sqs_queue.work[each.key].arn]
  })
}
