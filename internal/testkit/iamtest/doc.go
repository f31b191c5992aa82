// Package iamtest generates and checks the IAM policies of ops/deploy/terraform from recorded calls. A missing
// action would make a call fail on AWS, and an unneeded one could help an attacker.
package iamtest
