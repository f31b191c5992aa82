# A typical user configuration. The test copies the module next to this file, and the provider reads AWS_ENDPOINT_URL.
provider "aws" {}

variable "warm_write_units" {
  default = 15000
}

variable "own_key" {
  default = true
}

variable "stopped" {
  default = false
}

variable "schedule" {
  default = "rate(5 minutes)"
}

variable "bank_key" {
  default   = "the-banks-secret"
  sensitive = true
}

resource "aws_sns_topic" "on_call" {
  name = "on-call"
}

resource "aws_sns_topic" "tickets" {
  name = "tickets"
}

resource "aws_kms_key" "tables" {}

resource "aws_cloudwatch_log_group" "refunds" {
  name_prefix = "/ecs/refunds"
}

module "claimonce" {
  source              = "./module"
  queues              = ["refunds", "payouts.fifo", "mails"]
  alarm_actions       = [aws_sns_topic.on_call.arn]
  ticket_actions      = [aws_sns_topic.tickets.arn]
  log_groups          = { refund = aws_cloudwatch_log_group.refunds.name }
  kms_key_arn         = var.own_key ? aws_kms_key.tables.arn : null
  warm_write_units    = var.warm_write_units
  deletion_protection = false

  workers = {
    refund = { operations = ["refund"], queues = ["refunds"] }
    payout = { operations = ["payout"], queues = ["payouts.fifo"], tenants = [""] }
    charge = { operations = ["charge"], tenants = ["acme"], scans = false }
    mail = {
      operations = ["mail"]
      queues     = ["mails"]
      function = {
        zip             = "function.zip"
        max_concurrency = 5
        schedule        = var.schedule
        stopped         = var.stopped
        environment     = { BANK_KEY = var.bank_key, TOPIC = aws_sns_topic.on_call.arn }
      }
    }
  }
}

# Create one user per policy, with no other permissions.
locals {
  policies = merge(module.claimonce.policy_arns, module.claimonce.worker_policy_arns)
}

resource "aws_iam_user" "user" {
  for_each = local.policies

  name = each.key
}

resource "aws_iam_user_policy_attachment" "user" {
  for_each = local.policies

  user       = aws_iam_user.user[each.key].name
  policy_arn = each.value
}

resource "aws_iam_access_key" "user" {
  for_each = local.policies

  user = aws_iam_user.user[each.key].name
}

output "deployment" {
  sensitive = true
  value = {
    Queues = module.claimonce.queue_urls
    Users  = { for name, k in aws_iam_access_key.user : name => { AccessKeyID = k.id, SecretAccessKey = k.secret } }
  }
}
