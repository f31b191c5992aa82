terraform {
  required_version = ">= 1.3"

  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = ">= 6.8" # the first that lets a queue take messages of 1 MiB
    }
  }
}
