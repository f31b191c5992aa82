// Command terraform-provider-aws replaces the real provider when CI tests ops/deploy/terraform. Terraform needs a
// provider's schema even if all resources are mocked. This one only declares the module's arguments, as of version
// 6.25.
package main

import (
	"strings"

	"github.com/hashicorp/terraform-plugin-sdk/v2/helper/schema"
	"github.com/hashicorp/terraform-plugin-sdk/v2/plugin"
)

func main() {
	resources := map[string]*schema.Resource{
		"aws_dynamodb_table": resource("name! billing_mode hash_key range_key deletion_protection_enabled:bool "+
			"stream_enabled:bool stream_view_type arn=", map[string]block{
			"attribute":              {many, "name! type!"},
			"global_secondary_index": {many, "name! hash_key! range_key projection_type!"},
			"ttl":                    {1, "attribute_name enabled:bool"},
			"point_in_time_recovery": {1, "enabled:bool!"},
			"server_side_encryption": {1, "enabled:bool! kms_key_arn"},
			"replica":                {many, "region_name! point_in_time_recovery:bool"},
		}),
		"aws_dynamodb_table_item": resource("table_name! hash_key! item!", nil),
		"aws_sqs_queue": resource(`name fifo_queue:bool max_message_size:int message_retention_seconds:int
			receive_wait_time_seconds:int visibility_timeout_seconds:int
			sqs_managed_sse_enabled:bool redrive_policy arn= url=`, nil),
		"aws_cloudwatch_metric_alarm": alarm(),
		"aws_lambda_function": resource(`function_name! role! filename source_code_hash runtime handler
			architectures:set timeout:int memory_size:int arn=`, map[string]block{"environment": {1, "variables:map"}}),
		"aws_lambda_event_source_mapping": resource(`function_name! event_source_arn batch_size:int
			function_response_types:set`, map[string]block{"scaling_config": {1, "maximum_concurrency:int"}}),

		"aws_iam_policy":                 resource("name description policy! arn=", nil),
		"aws_iam_role":                   resource("name assume_role_policy! arn=", nil),
		"aws_iam_role_policy":            resource("name role! policy!", nil),
		"aws_iam_role_policy_attachment": resource("role! policy_arn!", nil),
		"aws_lambda_permission":          resource("function_name! action! principal! source_arn", nil),
		"aws_cloudwatch_log_group":       resource("name retention_in_days:int arn=", nil),
		"aws_cloudwatch_event_rule":      resource("name schedule_expression arn=", nil),
		"aws_cloudwatch_event_target":    resource("rule! arn!", nil),
	}
	plugin.Serve(&plugin.ServeOpts{ProviderFunc: func() *schema.Provider {
		return &schema.Provider{ResourcesMap: resources}
	}})
}

// alarm is the only resource with a block inside a block.
func alarm() *schema.Resource {
	r := resource(`alarm_name! alarm_description namespace metric_name dimensions:map
		statistic period:int evaluation_periods:int! datapoints_to_alarm:int
		comparison_operator! threshold:float treat_missing_data alarm_actions:set ok_actions:set`, nil)
	query := resource("id! expression label return_data:bool", map[string]block{
		"metric": {1, "namespace metric_name! dimensions:map stat! period:int!"},
	})
	r.Schema["metric_query"] = &schema.Schema{Type: schema.TypeSet, Optional: true, Elem: query}
	return r
}

// block is one inside a resource.
type block struct {
	most      int
	arguments string
}

const many = 0

func resource(arguments string, blocks map[string]block) *schema.Resource {
	all := schemaOf(arguments)
	for name, b := range blocks {
		all[name] = &schema.Schema{
			Type:     schema.TypeSet,
			Optional: true,
			MaxItems: b.most,
			Elem:     &schema.Resource{Schema: schemaOf(b.arguments)},
		}
	}
	return &schema.Resource{Schema: all}
}

// schemaOf parses arguments such as "name! period:int arn=": a required one, a typed one, and one that AWS computes.
func schemaOf(arguments string) map[string]*schema.Schema {
	types := map[string]schema.ValueType{
		"": schema.TypeString, "bool": schema.TypeBool, "int": schema.TypeInt,
		"float": schema.TypeFloat, "map": schema.TypeMap, "set": schema.TypeSet,
	}
	all := map[string]*schema.Schema{}
	for a := range strings.FieldsSeq(arguments) {
		name, kind, _ := strings.Cut(strings.TrimRight(a, "!="), ":")
		s := &schema.Schema{Type: types[kind], Required: strings.HasSuffix(a, "!"), Computed: strings.HasSuffix(a, "=")}
		s.Optional = !s.Required && !s.Computed
		if s.Type == schema.TypeMap || s.Type == schema.TypeSet {
			s.Elem = &schema.Schema{Type: schema.TypeString}
		}
		all[name] = s
	}
	return all
}
