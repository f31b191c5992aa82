package dynamo_test

import (
	"encoding/json"
	"errors"
	"net/http"
	"reflect"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/store/dynamo"
)

func wantEncodedAsByTheSDK(t *testing.T, in *dynamodb.PutItemInput) {
	t.Helper()
	var got, want any
	_, err := clientWith(way(func(r *http.Request) (*http.Response, error) {
		return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, json.NewDecoder(r.Body).Decode(&want)
	})).PutItem(t.Context(), in)
	body, ok := dynamo.AppendPut(nil, in)
	if err := errors.Join(err, json.Unmarshal(body, &got)); err != nil || !ok || !reflect.DeepEqual(got, want) {
		t.Errorf("got %s, %v, %v, want %v", body, ok, err, want)
	}
}

func TestEverySampleIsEncodedAsByTheSDK(t *testing.T) {
	t.Parallel()
	for _, rec := range samples() {
		record := mustEncode(t, rec)
		wantEncodedAsByTheSDK(t, &dynamodb.PutItemInput{
			TableName: aws.String("records"), Item: record, ExpressionAttributeValues: record,
		})
	}
}

func FuzzPutIsEncodedAsByTheSDK(f *testing.F) {
	for _, text := range []string{"", "{", "[", `"`, `\`, "\x00\n", "\x7f", "<&>", "€\u2028😀", "\xff"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		wantEncodedAsByTheSDK(t, &dynamodb.PutItemInput{
			TableName: aws.String("records"), ConditionExpression: &text,
			ExpressionAttributeNames:            map[string]string{text: text, "#a": "b"},
			ReturnValuesOnConditionCheckFailure: types.ReturnValuesOnConditionCheckFailure(text),
			Item: dynamo.Item{text: &types.AttributeValueMemberL{Value: []types.AttributeValue{
				&types.AttributeValueMemberS{Value: text}, &types.AttributeValueMemberN{Value: text},
				&types.AttributeValueMemberB{Value: []byte(text)}, &types.AttributeValueMemberBOOL{Value: text == ""},
				&types.AttributeValueMemberM{Value: dynamo.Item{}},
				&types.AttributeValueMemberL{Value: []types.AttributeValue{}},
			}}},
		})
	})
}

func TestUnusualPutsAreLeftToTheSDK(t *testing.T) {
	t.Parallel()
	for _, in := range []*dynamodb.PutItemInput{
		{Item: dynamo.Item{"set": &types.AttributeValueMemberSS{}}}, {ReturnValues: types.ReturnValueAllOld},
	} {
		if body, ok := dynamo.AppendPut(nil, in); ok {
			t.Errorf("got %s, want a refusal", body)
		}
	}
}
