package ddbd

import (
	"regexp"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/localstack/awstest/internal/ddbd/attr"
)

type attributeDefinition struct {
	AttributeName, AttributeType string
}

type keySchemaElement struct {
	AttributeName, KeyType string
}

type throughput struct {
	ReadCapacityUnits, WriteCapacityUnits int64
}

type indexProjection struct {
	ProjectionType   string
	NonKeyAttributes []string `json:",omitempty"`
}

const (
	projectAll     = "ALL"
	projectKeys    = "KEYS_ONLY"
	projectInclude = "INCLUDE"
)

const (
	onDemand    = "PAY_PER_REQUEST"
	provisioned = "PROVISIONED"
)

func checkTableName(name string) error {
	switch {
	case name == "":
		return missingMemberError("tableName")
	case len(name) < 3 || len(name) > 255:
		return validationError("TableName must be at least 3 characters long and at most 255 characters long")
	}
	return checkNameCharacters(name, "tableName")
}

const namePattern = `[a-zA-Z0-9_.-]+`

var validName = regexp.MustCompile("^" + namePattern + "$")

func checkNameCharacters(name, member string) error {
	if !validName.MatchString(name) {
		return invalidValueError("'"+name+"'", member, "Member must satisfy regular expression pattern: "+namePattern)
	}
	return nil
}

func checkAttributeDefinitions(definitions []attributeDefinition) error {
	for i, d := range definitions {
		if d.AttributeName == "" {
			return missingMemberError("attributeDefinitions.member.attributeName")
		}
		if !slices.Contains([]string{"S", "N", "B"}, d.AttributeType) {
			return invalidValueError("'"+d.AttributeType+"'", "attributeDefinitions.1.member.attributeType",
				"Member must satisfy enum value set: [B, N, S]")
		}
		sameName := func(o attributeDefinition) bool { return o.AttributeName == d.AttributeName }
		if slices.ContainsFunc(definitions[:i], sameName) {
			return validationError("One or more parameter values were invalid: "+
				"Duplicate AttributeName in AttributeDefinitions: %s", d.AttributeName)
		}
	}
	return nil
}

// newKeySchema validates a KeySchema against the definitions.
func newKeySchema(elements []keySchemaElement, definitions []attributeDefinition) (keySchema, error) {
	var k keySchema
	switch {
	case len(elements) == 0:
		return k, missingMemberError("keySchema")
	case len(elements) > 2:
		return k, invalidValueError("'"+keyNames(elements)+"'", "keySchema",
			"Member must have length less than or equal to 2")
	case elements[0].KeyType != "HASH":
		return k, validationError("Invalid KeySchema: The first KeySchemaElement is not a HASH key type")
	case len(elements) == 2 && elements[1].KeyType != "RANGE":
		return k, validationError("Invalid KeySchema: The second KeySchemaElement is not a RANGE key type")
	case len(elements) == 2 && elements[0].AttributeName == elements[1].AttributeName:
		return k, validationError("Both the Hash Key and the Range Key element in the KeySchema have the same name")
	}
	for i, target := range []*keyAttr{&k.hash, &k.sort}[:len(elements)] {
		j := slices.IndexFunc(definitions, func(d attributeDefinition) bool {
			return d.AttributeName == elements[i].AttributeName
		})
		if j < 0 {
			return k, validationError("One or more parameter values were invalid: "+
				"Some index key attributes are not defined in AttributeDefinitions. "+
				"Keys: %s, AttributeDefinitions: %s", keyNames(elements), definitionNames(definitions))
		}
		*target = keyAttr{elements[i].AttributeName, attr.ParseKind(definitions[j].AttributeType)}
	}
	return k, nil
}

func keyNames(elements []keySchemaElement) string {
	names := make([]string, len(elements))
	for i, e := range elements {
		names[i] = e.AttributeName
	}
	return "[" + strings.Join(names, ", ") + "]"
}

func definitionNames(definitions []attributeDefinition) string {
	names := make([]string, len(definitions))
	for i, d := range definitions {
		names[i] = d.AttributeName
	}
	return "[" + strings.Join(names, ", ") + "]"
}

func (k keySchema) elements() []keySchemaElement {
	out := []keySchemaElement{{k.hash.name, "HASH"}}
	if k.sort.name != "" {
		out = append(out, keySchemaElement{k.sort.name, "RANGE"})
	}
	return out
}

func (p *indexProjection) check() error {
	if p == nil || p.ProjectionType == "" {
		return validationError("One or more parameter values were invalid: Unknown ProjectionType: null")
	}
	if err := checkEnum(p.ProjectionType, "projection.projectionType", projectAll, projectInclude,
		projectKeys); err != nil {
		return err
	}
	if p.ProjectionType == projectInclude && len(p.NonKeyAttributes) == 0 {
		return validationError("One or more parameter values were invalid: ProjectionType is INCLUDE, " +
			"but NonKeyAttributes is not specified")
	}
	if p.ProjectionType != projectInclude && p.NonKeyAttributes != nil {
		return validationError("One or more parameter values were invalid: "+
			"ProjectionType is %s, but NonKeyAttributes is specified", p.ProjectionType)
	}
	return nil
}
