variable "table_name" {
  description = "Name of the table of records. Alarms and policies begin with it."
  type        = string
  default     = "claimonce"
}

variable "queues" {
  description = "Names of the queues that workers read. One that ends in .fifo is a FIFO queue. Each gets a queue for its dead letters."
  type        = set(string)
  default     = []
}

variable "workers" {
  description = "Workers by name. Each gets a policy for its queues and for the keys of its operations."
  type = map(object({
    operations = set(string)
    queues     = optional(set(string), [])    # names from var.queues
    tenants    = optional(set(string), ["*"]) # "*" is any tenant, "" is no tenant
    reconciles = optional(bool, false)        # runs a Reconciler, which reads the whole table
  }))
  default = {}

  # Ids count bytes, but Terraform counts characters. IAM gives * ? and $ a meaning.
  validation {
    condition = alltrue(flatten([
      for worker in var.workers : [
        for name in setunion(worker.operations, setsubtract(worker.tenants, ["*"])) : !can(regex("[^ -~]|[*?$]", name))
      ]
    ]))
    error_message = "Use printable ASCII without * ? $ in operations and tenants, or write the policy yourself."
  }
}

variable "kms_key_arn" {
  description = "A KMS key of your own for the table. Without it the table is encrypted with a key that AWS owns."
  type        = string
  default     = null
}

variable "deletion_protection" {
  description = "Whether the table refuses to be deleted. Without its records every old message would run again."
  type        = bool
  default     = true
}

variable "replica_regions" {
  description = "Regions that have a copy of the table as a standby. A claim is exclusive within one region only: see docs/infrastructure.md."
  type        = set(string)
  default     = []
}

variable "alarm_actions" {
  description = "ARNs that are told when an alarm begins and ends, for example an SNS topic."
  type        = list(string)
  default     = []
}

variable "oldest_message_seconds" {
  description = "How old the oldest message of a queue may become before the alarm."
  type        = number
  default     = 900
}
