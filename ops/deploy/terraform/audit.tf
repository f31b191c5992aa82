# The CLI refuses to make changes on AWS without this table. Package ops/audit/dynamoaudit defines its key schema.
resource "aws_dynamodb_table" "audit" {
  name                        = local.table_names.audit
  billing_mode                = "PAY_PER_REQUEST"
  hash_key                    = "operation"
  range_key                   = "entry_at"
  deletion_protection_enabled = var.deletion_protection
  stream_enabled              = length(var.replica_regions) > 0 # required for replication
  stream_view_type            = length(var.replica_regions) > 0 ? "NEW_AND_OLD_IMAGES" : null

  attribute {
    name = "operation"
    type = "S"
  }

  attribute {
    name = "entry_at"
    type = "S"
  }

  dynamic "warm_throughput" {
    for_each = local.warm_increase.audit
    content {
      read_units_per_second  = warm_throughput.value.reads
      write_units_per_second = warm_throughput.value.writes
    }
  }

  ttl {
    attribute_name = "expires_at"
    enabled        = true
  }

  point_in_time_recovery {
    enabled = true
  }

  dynamic "server_side_encryption" {
    for_each = var.kms_key_arn == null ? [] : [var.kms_key_arn]
    content {
      enabled     = true
      kms_key_arn = server_side_encryption.value
    }
  }

  # The table is replicated because a failover must be audited even if the main region is down. Entries are immutable,
  # so replicas cannot conflict.
  dynamic "replica" {
    for_each = var.replica_regions
    content {
      region_name            = replica.value
      point_in_time_recovery = true
    }
  }
}
