package sqs

import (
	"context"
	"crypto/md5" //nolint:gosec // SQS chose this checksum.
	"encoding/hex"
	"slices"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/schemas"
	"github.com/aws/smithy-go"

	"github.com/claimonce/claimonce/internal/direct"
)

type (
	receiveCall = direct.Call[sqs.Options, *sqs.ReceiveMessageInput, sqs.ReceiveMessageOutput]
	deleteCall  = direct.Call[sqs.Options, *sqs.DeleteMessageBatchInput, sqs.DeleteMessageBatchOutput]
)

// newReceiveCall allows retries only on a FIFO queue, where a retry gets the messages of the attempt that it repeats.
// On a standard queue, a retry after a lost response would leave those messages hidden without anybody noticing.
func (s *Source) newReceiveCall() *receiveCall {
	retries := func(o *sqs.Options) {
		if !isFIFO(s.url) {
			o.Retryer = aws.NopRetryer{}
		}
	}
	client := s.directClient()
	retries(&client.Options)
	op := direct.Operation[sqs.Options, *sqs.ReceiveMessageInput, sqs.ReceiveMessageOutput]{
		Schema: smithy.NewOperationSchema(
			schemas.ReceiveMessage, schemas.ReceiveMessageRequest, schemas.ReceiveMessageResult),
		SDK: func(
			ctx context.Context, in *sqs.ReceiveMessageInput, opts ...func(*sqs.Options),
		) (*sqs.ReceiveMessageOutput, error) {
			return s.client.ReceiveMessage(ctx, in, slices.Insert(opts, 0, retries)...)
		},
		Intact: bodiesIntact,
	}
	return direct.New(client, op)
}

func (s *Source) newDeleteCall() *deleteCall {
	op := direct.Operation[sqs.Options, *sqs.DeleteMessageBatchInput, sqs.DeleteMessageBatchOutput]{
		Schema: smithy.NewOperationSchema(
			schemas.DeleteMessageBatch, schemas.DeleteMessageBatchRequest, schemas.DeleteMessageBatchResult),
		SDK: s.client.DeleteMessageBatch,
	}
	return direct.New(s.directClient(), op)
}

func (s *Source) directClient() direct.Client[sqs.Options] {
	return direct.Client[sqs.Options]{
		Options: s.client.Options(), Defaults: sqs.New(sqs.Options{}).Options(),
		ServiceID: sqs.ServiceID, SigningName: "sqs", Errors: sqs.TypeRegistry,
		SDKOnly: s.cfg.SDKOnly, Logger: s.cfg.Logger,
	}
}

// bodiesIntact checks what the SDK checks: the MD5 of each body that has one.
func bodiesIntact(out *sqs.ReceiveMessageOutput) bool {
	for _, m := range out.Messages {
		sum := md5.Sum([]byte(aws.ToString(m.Body))) //nolint:gosec // SQS chose this checksum.
		if m.MD5OfBody != nil && *m.MD5OfBody != hex.EncodeToString(sum[:]) {
			return false
		}
	}
	return true
}
