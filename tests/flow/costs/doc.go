// Package costs counts what each path through this module costs on DynamoDB and SQS. Its tests check docs/deploying.md.
package costs
