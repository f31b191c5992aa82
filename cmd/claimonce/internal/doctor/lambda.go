package doctor

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/lambda"
	"github.com/aws/aws-sdk-go-v2/service/lambda/types"
	sqstypes "github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/internal/aws/sqsconfig"
)

// checkLambda checks the Lambda function's timeout and event source mappings against the queue's settings.
func (c *checker) checkLambda(ctx context.Context, queue sqsconfig.QueueAttributes) {
	timeout, mappings, err := c.readLambdaConfig(ctx)
	if err != nil {
		c.addErrorFindingIf(true, fmt.Sprintf("cannot check the function %s: %v", c.LambdaFunction, err),
			"check its name and "+
				"region, and that you can call lambda:GetFunctionConfiguration and lambda:ListEventSourceMappings")
		return
	}
	c.markChecked("the function " + c.LambdaFunction + " and its mapping")
	var window time.Duration
	arn := queue[string(sqstypes.QueueAttributeNameQueueArn)]
	mapped := false
	for _, m := range mappings {
		source := aws.ToString(m.EventSourceArn)
		if source == arn {
			mapped = true
			window = secondsToDuration(m.MaximumBatchingWindowInSeconds)
			c.checkEventSourceMapping(m)
		}
		c.addErrorFindingIf(source != arn && isMappingEnabled(m), fmt.Sprintf("the function also gets events from %q: "+
			"it rejects events from any queue but its own", source), "use a separate function for each queue")
	}
	c.addErrorFindingIf(!mapped, "no event source mapping connects the queue to the function",
		"if the mapping targets an alias, pass --function NAME:ALIAS; if the function replaces another consumer, "+
			"follow docs/migrating.md#switch; if it was stopped for a restore or other maintenance, "+
			"finish that first, or work could run twice; otherwise create one")
	c.checkLambdaTimeouts(timeout, window, queue.Duration(sqstypes.QueueAttributeNameVisibilityTimeout))
}

func (c *checker) readLambdaConfig(
	ctx context.Context,
) (time.Duration, []types.EventSourceMappingConfiguration, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	f, err := c.Lambda.GetFunctionConfiguration(ctx,
		&lambda.GetFunctionConfigurationInput{FunctionName: &c.LambdaFunction})
	if err != nil {
		return 0, nil, err
	}
	var mappings []types.EventSourceMappingConfiguration
	in := &lambda.ListEventSourceMappingsInput{FunctionName: &c.LambdaFunction}
	for pages := lambda.NewListEventSourceMappingsPaginator(c.Lambda, in); pages.HasMorePages(); {
		page, err := pages.NextPage(ctx)
		if err != nil {
			return 0, nil, err
		}
		mappings = append(mappings, page.EventSourceMappings...)
	}
	return secondsToDuration(f.Timeout), mappings, nil
}

// checkLambdaTimeouts checks the function timeout and the visibility timeout against the requirements of package
// onlambda and the recommendations in
// https://docs.aws.amazon.com/lambda/latest/dg/services-sqs-configure.html.
func (c *checker) checkLambdaTimeouts(timeout, window, visibility time.Duration) {
	const minTimeout, advisedTimeout = 10 * time.Second, 30 * time.Second
	fix := "set the function's timeout to 30 s or more"
	c.addErrorFindingIf(timeout < minTimeout,
		fmt.Sprintf("the function's timeout of %v leaves no time to record outcomes: "+
			"every invocation will fail", timeout), fix)
	c.addWarningFindingIf(timeout >= minTimeout && timeout < advisedTimeout,
		fmt.Sprintf("the function's timeout is only %v, and handlers are canceled 7 s before it expires", timeout), fix)
	const visibilityFactor = 6 // recommended by AWS
	advisedVisibility := visibilityFactor*timeout + window
	if timeout < minTimeout { // Assume that the function timeout is raised as advised above.
		advisedVisibility = visibilityFactor*advisedTimeout + window
	}
	fix = fmt.Sprintf("set VisibilityTimeout to %.0f s", advisedVisibility.Seconds())
	c.addErrorFindingIf(visibility < timeout,
		fmt.Sprintf("the queue's visibility timeout is %v, but the function may run for %v: "+
			"Lambda requires a visibility timeout at least as long as the function's timeout",
			visibility, timeout), fix)
	c.addWarningFindingIf(visibility >= timeout && visibility < advisedVisibility,
		fmt.Sprintf("the queue's visibility timeout is only %v: "+
			"AWS recommends six times the function's timeout plus the batching window, "+
			"so that Lambda can retry a throttled batch",
			visibility),
		fix)
}

// checkEventSourceMapping checks that a mapping is enabled and reports partial batch failures, and warns of a filter.
// See https://docs.aws.amazon.com/lambda/latest/dg/services-sqs-errorhandling.html and
// https://docs.aws.amazon.com/lambda/latest/dg/with-sqs-filtering.html.
func (c *checker) checkEventSourceMapping(m types.EventSourceMappingConfiguration) {
	c.addErrorFindingIf(!isMappingEnabled(m), "the mapping is disabled: messages wait until they expire",
		"if it was disabled for a migration, a restore or other maintenance, "+
			"finish that first, or work could run twice; otherwise enable the mapping")
	// Never advise removing the filter. Any earlier version of the function would run the messages that it excludes.
	c.addWarningFindingIf(m.FilterCriteria != nil && len(m.FilterCriteria.Filters) > 0,
		"the mapping has a filter: Lambda deletes non-matching messages without dead-lettering them",
		"check that it matches every message that must run")
	// ListEventSourceMappings omits an encrypted filter. See FilterCriteria in [types.EventSourceMappingConfiguration].
	c.addWarningFindingIf(m.FilterCriteria == nil && aws.ToString(m.KMSKeyArn) != "",
		"the mapping may have an encrypted filter: Lambda deletes non-matching messages without dead-lettering them",
		"read it with aws lambda get-event-source-mapping --uuid "+aws.ToString(m.UUID)+
			", and check that it matches every message that must run")
	c.addWarningFindingIf(!slices.Contains(m.FunctionResponseTypes, types.FunctionResponseTypeReportBatchItemFailures),
		"the mapping lacks ReportBatchItemFailures: no message is lost, but each retry makes Lambda poll less",
		"add ReportBatchItemFailures to its FunctionResponseTypes")
}

func isMappingEnabled(m types.EventSourceMappingConfiguration) bool {
	return !slices.Contains([]string{"Disabling", "Disabled", "Deleting"}, aws.ToString(m.State))
}

func secondsToDuration(n *int32) time.Duration { return time.Duration(aws.ToInt32(n)) * time.Second }
