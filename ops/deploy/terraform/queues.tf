# The settings are in queues.json so that a test can run a worker, including its queue check, against them. FIFO queues
# always use high-throughput mode. SQS then deduplicates only within a message group, but workers still deduplicate by
# key.
locals {
  settings = jsondecode(file("${path.module}/queues.json"))

  # SQS requires a dead-letter queue to be of the same type as its source queue, so refunds gets refunds-dlq and
  # refunds.fifo gets refunds-dlq.fifo.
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

# By default, any queue in the account could send its dead letters here, and a redrive would deliver them to the worker.
resource "aws_sqs_queue_redrive_allow_policy" "dead_letters" {
  for_each = var.queues

  queue_url = aws_sqs_queue.dead_letters[each.key].url
  redrive_allow_policy = jsonencode({
    redrivePermission = "byQueue"
    sourceQueueArns   = [aws_sqs_queue.work[each.key].arn]
  })
}
