package main

import (
	"fmt"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/internal/aws/awsclient"
)

// This file keeps a release from going ahead if a critical fact fails on AWS. The rules don't apply to emulators, which
// violate several critical facts but move no money.

const criticalFactsPage = "tests/verifyaws/README.md#if-a-check-fails"

// servicesOnAWS records which services a run calls on AWS, because each can be redirected to an emulator separately.
type servicesOnAWS struct{ sqs, dynamo bool }

func findServicesOnAWS(s *sqs.Client, d *dynamodb.Client) servicesOnAWS {
	isAWS := func(endpoint *string) bool { return endpoint == nil || awsclient.IsAWSEndpoint(*endpoint) }
	return servicesOnAWS{sqs: isAWS(s.Options().BaseEndpoint), dynamo: isAWS(d.Options().BaseEndpoint)}
}

// mustHold reports whether f is a critical fact whose check runs on AWS.
func (on servicesOnAWS) mustHold(f awsFact) bool {
	if f.table {
		return f.critical && on.dynamo
	}
	return f.critical && on.sqs
}

// rejectCriticalExcuses returns an error if the checklist's known differences include a fact that must hold.
func rejectCriticalExcuses(c checklist, on servicesOnAWS) error {
	var ids []string
	for _, f := range c.facts {
		if _, listed := c.expectedFailures[f.id]; listed && on.mustHold(f) {
			ids = append(ids, f.id)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	return fmt.Errorf("-known cannot excuse critical facts on AWS, because their failure could pay twice or lose "+
		"work: remove %s from the file, and see %s", strings.Join(ids, ", "), criticalFactsPage)
}

// releaseBlocker returns an error if a check disproved a fact that must hold. An inconclusive check is not evidence
// against its fact, so it fails the run but may be repeated.
func releaseBlocker(verdicts []factVerdict, on servicesOnAWS) error {
	var ids []string
	for _, v := range verdicts {
		if v.kind == fails && on.mustHold(v.fact) {
			ids = append(ids, v.fact.id)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	return fmt.Errorf("DO NOT RELEASE, even if a second run passes: claimonce could pay twice or lose work, because "+
		"these critical facts do not hold on AWS: %s; see %s", strings.Join(ids, ", "), criticalFactsPage)
}
