package direct

import (
	"os"
	"reflect"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	smithyhttp "github.com/aws/smithy-go/transport/http"
)

// adopt takes what the sender needs from a service's Options, or says why the client must keep the SDK. It uses
// reflection so that it also sees options that a later SDK release adds.
func (s *sender) adopt(options, defaults reflect.Value) (obstacle string) {
	if os.Getenv("AWS_LAMBDA_FUNCTION_NAME") != "" {
		return "on AWS Lambda the SDK adds each invocation's trace header"
	}
	for field, value := range options.Fields() {
		if field.IsExported() && !s.adoptOption(field.Name, value, defaults.FieldByIndex(field.Index)) {
			return "the client has its own " + field.Name
		}
	}
	return ""
}

func (s *sender) adoptOption(name string, value, standard reflect.Value) (ok bool) {
	switch name {
	case "Region":
		s.region, ok = reflect.TypeAssert[string](value)
	case "Credentials":
		s.credentials, ok = reflect.TypeAssert[aws.CredentialsProvider](value)
	case "HTTPClient":
		s.client, ok = reflect.TypeAssert[aws.HTTPClient](value)
	case "Retryer":
		s.retryer, ok = reflect.TypeAssert[aws.RetryerV2](value)
	case "HTTPSignerV4":
		s.signer, ok = reflect.TypeAssert[*v4.Signer](value)
	case "Protocol":
		s.protocol, ok = reflect.TypeAssert[smithyhttp.ClientProtocol](value)
	case "AccountIDEndpointMode", "AppID", "AuthSchemePreference", "BaseEndpoint", "EndpointOptions":
		ok = true // These shape every request alike, so the rehearsal shows their effect.
	case "DefaultsMode", "RetryMaxAttempts", "RetryMode", "RuntimeEnvironment":
		ok = true // The SDK has built these into the retryer and the HTTP client.
	case "DisableMessageChecksumValidation", "DisableValidateResponseChecksum", "Logger":
		ok = true // These matter only after a handover. Logging of requests is ClientLogMode.
	case "IdempotencyTokenProvider":
		ok = true // No direct call has such a token.
	case "EndpointDiscovery": // DynamoDB discovers endpoints only if it is told to.
		state := value.FieldByName("EnableEndpointDiscovery")
		ok = state.IsValid() && state.Interface() != aws.EndpointDiscoveryEnabled
	case "AuthSchemeResolver":
		ok = resolverType(value, standard.Elem().Type()) == resolverType(standard, standard.Elem().Type())
	case "AuthSchemes":
		ok = value.Len() == 1 && standard.Len() == 1 &&
			reflect.TypeOf(value.Index(0).Interface()) == reflect.TypeOf(standard.Index(0).Interface())
	default:
		ok = reflect.DeepEqual(value.Interface(), standard.Interface())
	}
	return ok
}

// resolverType looks through the wrapper that the SDK puts around the resolver each time it makes a client.
func resolverType(resolver reflect.Value, wrapper reflect.Type) reflect.Type {
	if resolver.Kind() != reflect.Interface || resolver.IsNil() {
		return nil
	}
	inner := reflect.Indirect(resolver.Elem())
	if resolver.Elem().Type() == wrapper && inner.Kind() == reflect.Struct && inner.NumField() == 1 {
		return resolverType(inner.Field(0), wrapper)
	}
	return resolver.Elem().Type()
}

// setOption sets a field that the Options of all services have.
func setOption(options any, name string, value any) {
	reflect.ValueOf(options).Elem().FieldByName(name).Set(reflect.ValueOf(value))
}
