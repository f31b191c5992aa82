package main

import (
	"context"
	"fmt"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/sts"

	"github.com/claimonce/claimonce/internal/awsclient"
	auditdynamo "github.com/claimonce/claimonce/ops/audit/dynamo"
	"github.com/claimonce/claimonce/store/dynamo"
)

// openDynamoDB makes no call to DynamoDB.
func (a *app) openDynamoDB(ctx context.Context) (backend, error) {
	cfg, err := a.aws(ctx, "DYNAMODB")
	if err != nil {
		return backend{}, err
	}
	b := backend{dynamoDB: dynamodb.NewFromConfig(cfg), createTables: a.createDynamoTables}
	if !awsclient.Emulated(aws.ToString(b.dynamoDB.Options().BaseEndpoint)) {
		b.identify = func(ctx context.Context) (string, error) { return callerARN(ctx, cfg) }
	}
	if b.store, err = dynamo.New(b.dynamoDB, a.table, dynamo.Config{}); err == nil && a.auditTable != "" {
		b.audit, err = auditdynamo.New(b.dynamoDB, a.auditTable, auditdynamo.Config{})
	}
	return b, err
}

// callerARN needs no permission: https://docs.aws.amazon.com/STS/latest/APIReference/API_GetCallerIdentity.html
func callerARN(ctx context.Context, cfg aws.Config) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	out, err := sts.NewFromConfig(cfg).GetCallerIdentity(ctx, nil)
	if err != nil {
		return "", fmt.Errorf("it needs your identity; check access to STS: %w", err)
	}
	return aws.ToString(out.Arn), nil
}

func (a *app) createDynamoTables(ctx context.Context) ([]tableReport, error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Minute) // Adding an index to a large table is slow.
	defer cancel()
	r, err := dynamo.Setup(ctx, a.dynamoDB, a.table)
	reports := []tableReport{{a.table, r.Created, r.Added, r.Problems, r.Warnings}}
	if err != nil || a.auditTable == "" {
		return reports, err
	}
	t, err := auditdynamo.Setup(ctx, a.dynamoDB, a.auditTable)
	return append(reports, tableReport{a.auditTable, t.Created, t.Added, t.Problems, t.Warnings}), err
}
