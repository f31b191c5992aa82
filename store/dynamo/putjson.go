package dynamo

import (
	"encoding/base64"
	"encoding/json"
	"strconv"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
)

// appendPut encodes a put as the SDK does, with a fraction of the garbage. It reports false if the input holds
// anything that the store never writes. The SDK then makes that call.
func appendPut(b []byte, in *dynamodb.PutItemInput) ([]byte, bool) {
	w := jsonWriter{b: b}
	w.raw(`{"TableName":`).text(aws.ToString(in.TableName))
	w.raw(`,"Item":`).item(in.Item)
	if in.ConditionExpression != nil {
		w.raw(`,"ConditionExpression":`).text(*in.ConditionExpression)
	}
	if in.ExpressionAttributeNames != nil {
		w.raw(`,"ExpressionAttributeNames":{`)
		for alias, name := range in.ExpressionAttributeNames {
			w.comma().text(alias).raw(":").text(name)
		}
		w.raw("}")
	}
	if in.ExpressionAttributeValues != nil {
		w.raw(`,"ExpressionAttributeValues":`).item(in.ExpressionAttributeValues)
	}
	if in.ReturnValuesOnConditionCheckFailure != "" {
		w.raw(`,"ReturnValuesOnConditionCheckFailure":`).text(string(in.ReturnValuesOnConditionCheckFailure))
	}
	w.raw("}")
	return w.b, !w.failed && in.Expected == nil && in.ConditionalOperator == "" &&
		in.ReturnValues == "" && in.ReturnConsumedCapacity == "" && in.ReturnItemCollectionMetrics == ""
}

type jsonWriter struct {
	b      []byte
	failed bool
}

func (w *jsonWriter) raw(s string) *jsonWriter {
	w.b = append(w.b, s...)
	return w
}

// comma writes nothing before the first member of an object or list.
func (w *jsonWriter) comma() *jsonWriter {
	if last := w.b[len(w.b)-1]; last == '{' || last == '[' {
		return w
	}
	return w.raw(",")
}

// text leaves all escaping to encoding/json.
func (w *jsonWriter) text(s string) *jsonWriter {
	for _, c := range []byte(s) {
		if c < ' ' || c > '~' || c == '"' || c == '\\' {
			quoted, _ := json.Marshal(s) // A string cannot fail.
			w.b = append(w.b, quoted...)
			return w
		}
	}
	return w.raw(`"`).raw(s).raw(`"`)
}

func (w *jsonWriter) item(it item) {
	w.raw("{")
	for name, v := range it {
		w.comma().text(name).raw(":").value(v)
	}
	w.raw("}")
}

func (w *jsonWriter) value(v types.AttributeValue) {
	switch v := v.(type) {
	case *types.AttributeValueMemberS:
		w.raw(`{"S":`).text(v.Value)
	case *types.AttributeValueMemberN:
		w.raw(`{"N":`).text(v.Value)
	case *types.AttributeValueMemberBOOL:
		w.raw(`{"BOOL":`).raw(strconv.FormatBool(v.Value))
	case *types.AttributeValueMemberB:
		w.raw(`{"B":"`)
		w.b = append(base64.StdEncoding.AppendEncode(w.b, v.Value), '"')
	case *types.AttributeValueMemberM:
		w.raw(`{"M":`).item(v.Value)
	case *types.AttributeValueMemberL:
		w.raw(`{"L":[`)
		for _, element := range v.Value {
			w.comma().value(element)
		}
		w.raw("]")
	default:
		w.failed = true
	}
	w.raw("}")
}
