package ddbd

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"
)

type globalIndexInput struct {
	IndexName             string
	KeySchema             []keySchemaElement
	Projection            *indexProjection
	ProvisionedThroughput *throughput
}

type createTableInput struct {
	TableName                 string
	AttributeDefinitions      []attributeDefinition
	KeySchema                 []keySchemaElement
	BillingMode               string
	ProvisionedThroughput     *throughput
	GlobalSecondaryIndexes    []globalIndexInput
	LocalSecondaryIndexes     json.RawMessage
	StreamSpecification       *struct{ StreamEnabled bool }
	DeletionProtectionEnabled bool
}

const maxIndexes = 20

func (s *Server) createTable(in *createTableInput) (any, error) {
	if err := in.check(); err != nil {
		return nil, err
	}
	if s.tables[in.TableName] != nil {
		return nil, apiError(codeInUse, "Table already exists: %s", in.TableName)
	}
	t := &table{
		name: in.TableName, id: newTableID(), arn: s.arnPrefix + in.TableName,
		created: time.Now(), definitions: in.AttributeDefinitions,
		onDemand: in.BillingMode == onDemand, deletionProtected: in.DeletionProtectionEnabled,
	}
	if in.ProvisionedThroughput != nil {
		t.throughput = *in.ProvisionedThroughput
	}
	keys, err := newKeySchema(in.KeySchema, in.AttributeDefinitions)
	if err != nil {
		return nil, err
	}
	t.keys = keys
	for i := range in.GlobalSecondaryIndexes {
		if err := t.addIndex(&in.GlobalSecondaryIndexes[i]); err != nil {
			return nil, err
		}
	}
	if err := t.checkDefinitionsUsed(); err != nil {
		return nil, err
	}
	s.tables[t.name] = t
	return map[string]any{"TableDescription": t.describe("CREATING")}, nil
}

func (in *createTableInput) check() error {
	if err := checkTableName(in.TableName); err != nil {
		return err
	}
	if err := checkAttributeDefinitions(in.AttributeDefinitions); err != nil {
		return err
	}
	if err := checkBillingMode(in.BillingMode, in.ProvisionedThroughput); err != nil {
		return err
	}
	switch {
	case in.LocalSecondaryIndexes != nil && string(in.LocalSecondaryIndexes) != "null":
		return unsupportedError("LocalSecondaryIndexes")
	case in.StreamSpecification != nil && in.StreamSpecification.StreamEnabled:
		return unsupportedError("StreamSpecification")
	case in.GlobalSecondaryIndexes != nil && len(in.GlobalSecondaryIndexes) == 0:
		return validationError("One or more parameter values were invalid: List of GlobalSecondaryIndexes is empty")
	case len(in.GlobalSecondaryIndexes) > maxIndexes:
		return validationError("One or more parameter values were invalid: "+
			"GlobalSecondaryIndex count exceeds the per-table limit of %d", maxIndexes)
	}
	return nil
}

func checkBillingMode(mode string, units *throughput) error {
	if err := checkEnum(mode, "billingMode", provisioned, onDemand); err != nil {
		return err
	}
	if mode == onDemand && units != nil {
		return validationError("One or more parameter values were invalid: " +
			"Neither ReadCapacityUnits nor WriteCapacityUnits can be specified when BillingMode is PAY_PER_REQUEST")
	}
	if mode != onDemand && units == nil {
		return validationError("One or more parameter values were invalid: " +
			"ReadCapacityUnits and WriteCapacityUnits must both be specified when BillingMode is PROVISIONED")
	}
	return units.check("")
}

func (t *throughput) check(member string) error {
	if t == nil {
		return nil
	}
	units := map[string]int64{"readCapacityUnits": t.ReadCapacityUnits, "writeCapacityUnits": t.WriteCapacityUnits}
	for name, n := range units {
		if n < 1 {
			return invalidValueError(fmt.Sprintf("'%d'", n), member+"provisionedThroughput."+name,
				"Member must have value greater than or equal to 1")
		}
	}
	return nil
}

// addIndex validates an index and fills it from the table's items.
func (t *table) addIndex(in *globalIndexInput) error {
	if len(in.IndexName) < 3 || len(in.IndexName) > 255 {
		return validationError("IndexName must be at least 3 characters long and at most 255 characters long")
	}
	if err := checkNameCharacters(in.IndexName, "indexName"); err != nil {
		return err
	}
	if t.index(in.IndexName) != nil {
		return validationError("One or more parameter values were invalid: Duplicate index name: %s", in.IndexName)
	}
	keys, err := newKeySchema(in.KeySchema, t.definitions)
	if err != nil {
		return err
	}
	if err := in.Projection.check(); err != nil {
		return err
	}
	if err := in.checkThroughput(t.onDemand); err != nil {
		return err
	}
	g := &globalSecondaryIndex{name: in.IndexName, keys: keys, projection: *in.Projection}
	if in.ProvisionedThroughput != nil {
		g.throughput = *in.ProvisionedThroughput
	}
	g.backfill(t)
	t.indexes = append(t.indexes, g)
	return nil
}

func (in *globalIndexInput) checkThroughput(onDemand bool) error {
	switch {
	case onDemand && in.ProvisionedThroughput != nil:
		return validationError("One or more parameter values were invalid: "+
			"ProvisionedThroughput should not be specified for index: %s when BillingMode is PAY_PER_REQUEST",
			in.IndexName)
	case !onDemand && in.ProvisionedThroughput == nil:
		return validationError("One or more parameter values were invalid: "+
			"ProvisionedThroughput must be specified for index: %s", in.IndexName)
	}
	return in.ProvisionedThroughput.check("globalSecondaryIndexes.member.")
}

// checkDefinitionsUsed rejects attribute definitions that no key uses.
func (t *table) checkDefinitionsUsed() error {
	unused := slices.ContainsFunc(t.definitions, func(d attributeDefinition) bool {
		inIndex := slices.ContainsFunc(t.indexes, func(g *globalSecondaryIndex) bool {
			return g.keys.has(d.AttributeName)
		})
		return !t.keys.has(d.AttributeName) && !inIndex
	})
	switch {
	case unused && len(t.indexes) == 0:
		return validationError("One or more parameter values were invalid: " +
			"Number of attributes in KeySchema does not " +
			"exactly match number of attributes defined in AttributeDefinitions")
	case unused:
		return validationError("One or more parameter values were invalid: Some AttributeDefinitions are not used. "+
			"AttributeDefinitions: %s, keys used: %s",
			definitionNames(t.definitions), keyNames(t.usedKeyAttributes()))
	}
	return nil
}

func (t *table) usedKeyAttributes() []keySchemaElement {
	used := t.keys.elements()
	for _, g := range t.indexes {
		used = append(used, g.keys.elements()...)
	}
	return used
}

// newTableID returns a random UUID to use as a TableId.
func newTableID() string {
	var b [16]byte
	_, _ = rand.Read(b[:])  // documented never to fail
	b[6] = b[6]&0x0f | 0x40 // version 4
	b[8] = b[8]&0x3f | 0x80 // RFC 9562 variant
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}

type updateTableInput struct {
	TableName                   string
	AttributeDefinitions        []attributeDefinition
	GlobalSecondaryIndexUpdates []struct{ Create *globalIndexInput }
}

// updateTable implements UpdateTable. The only supported update is creating exactly one index.
func (s *Server) updateTable(in *updateTableInput) (any, error) {
	if len(in.GlobalSecondaryIndexUpdates) != 1 || in.GlobalSecondaryIndexUpdates[0].Create == nil {
		return nil, unsupportedError("An UpdateTable that does not create exactly one index")
	}
	if err := checkAttributeDefinitions(in.AttributeDefinitions); err != nil {
		return nil, err
	}
	t, err := s.findTableForControlPlane(in.TableName)
	if err != nil {
		return nil, err
	}
	create := in.GlobalSecondaryIndexUpdates[0].Create
	switch {
	case len(t.indexes) == maxIndexes:
		return nil, validationError("One or more parameter values were invalid: "+
			"GlobalSecondaryIndex count exceeds the per-table limit of %d", maxIndexes)
	case t.index(create.IndexName) != nil:
		return nil, validationError("Attempting to create an index which already exists")
	}
	// Change a copy, so that a rejected update leaves the table untouched.
	changed := *t
	changed.indexes = slices.Clone(t.indexes)
	changed.definitions = mergeAttributeDefinitions(t, in.AttributeDefinitions)
	if err := changed.addIndex(create); err != nil {
		return nil, err
	}
	changed.dropUnusedDefinitions()
	*t = changed
	return map[string]any{"TableDescription": t.describe("UPDATING")}, nil
}

// mergeAttributeDefinitions combines the request's definitions with the table's, which the existing keys still need.
// The request's definitions take precedence.
func mergeAttributeDefinitions(t *table, given []attributeDefinition) []attributeDefinition {
	merged := slices.Clone(given)
	for _, d := range t.definitions {
		if !slices.ContainsFunc(given, func(o attributeDefinition) bool { return o.AttributeName == d.AttributeName }) {
			merged = append(merged, d)
		}
	}
	return merged
}

func (t *table) dropUnusedDefinitions() {
	used := t.usedKeyAttributes()
	t.definitions = slices.DeleteFunc(slices.Clone(t.definitions), func(d attributeDefinition) bool {
		return !slices.ContainsFunc(used, func(e keySchemaElement) bool { return e.AttributeName == d.AttributeName })
	})
}

type throughputDescription struct {
	throughput
	NumberOfDecreasesToday int64
}

type indexDescription struct {
	IndexName             string
	IndexArn              string
	IndexStatus           string
	KeySchema             []keySchemaElement
	Projection            indexProjection
	ProvisionedThroughput throughputDescription
	IndexSizeBytes        int
	ItemCount             int
}

type billingSummary struct {
	BillingMode                       string
	LastUpdateToPayPerRequestDateTime float64
}

type tableDescription struct {
	TableName                 string
	TableArn, TableId         string
	TableStatus               string
	CreationDateTime          float64
	AttributeDefinitions      []attributeDefinition
	KeySchema                 []keySchemaElement
	ProvisionedThroughput     throughputDescription
	BillingModeSummary        *billingSummary    `json:",omitempty"`
	GlobalSecondaryIndexes    []indexDescription `json:",omitempty"`
	TableSizeBytes            int
	ItemCount                 int
	DeletionProtectionEnabled bool
}

func (t *table) describe(status string) tableDescription {
	d := tableDescription{
		TableName: t.name, TableArn: t.arn, TableId: t.id, TableStatus: status,
		CreationDateTime:     epochSeconds(t.created),
		AttributeDefinitions: slices.Clone(t.definitions), KeySchema: t.keys.elements(),
		ProvisionedThroughput: throughputDescription{throughput: t.throughput},
		TableSizeBytes:        t.rows.bytes, ItemCount: t.rows.count,
		DeletionProtectionEnabled: t.deletionProtected,
	}
	if t.onDemand {
		d.BillingModeSummary = &billingSummary{onDemand, epochSeconds(t.created)}
	}
	indexStatus := "ACTIVE"
	if status == "CREATING" || status == "DELETING" {
		indexStatus = status
	}
	for _, g := range t.indexes {
		d.GlobalSecondaryIndexes = append(d.GlobalSecondaryIndexes, indexDescription{
			IndexName: g.name, IndexArn: t.arn + "/index/" + g.name, IndexStatus: indexStatus,
			KeySchema: g.keys.elements(), Projection: g.projection,
			ProvisionedThroughput: throughputDescription{throughput: g.throughput},
			IndexSizeBytes:        g.rows.bytes, ItemCount: g.rows.count,
		})
	}
	return d
}

// epochSeconds converts t to the protocol's timestamp format, fractional seconds since the Unix epoch.
func epochSeconds(t time.Time) float64 { return float64(t.UnixMilli()) / 1000 }

type tableNameInput struct{ TableName string }

func (s *Server) describeTable(in *tableNameInput) (any, error) {
	t, err := s.findTableForControlPlane(in.TableName)
	if err != nil {
		return nil, err
	}
	return map[string]any{"Table": t.describe("ACTIVE")}, nil
}

func (s *Server) deleteTable(in *tableNameInput) (any, error) {
	t, err := s.findTableForControlPlane(in.TableName)
	if err != nil {
		return nil, err
	}
	if t.deletionProtected {
		return nil, validationError("Resource cannot be deleted as it is currently protected against deletion. " +
			"Disable deletion protection first.")
	}
	delete(s.tables, t.name)
	return map[string]any{"TableDescription": t.describe("DELETING")}, nil
}

type listTablesInput struct {
	ExclusiveStartTableName string
	Limit                   *int
}

type listTablesOutput struct {
	TableNames             []string
	LastEvaluatedTableName string `json:",omitempty"`
}

const maxTablesListed = 100

func (s *Server) listTables(in *listTablesInput) (any, error) {
	limit := maxTablesListed
	if in.Limit != nil {
		limit = *in.Limit
	}
	if err := checkRange(limit, "limit", 1, maxTablesListed); err != nil {
		return nil, err
	}
	out := &listTablesOutput{TableNames: []string{}}
	for _, name := range slices.Sorted(maps.Keys(s.tables)) {
		if name <= in.ExclusiveStartTableName {
			continue
		}
		if len(out.TableNames) == limit {
			out.LastEvaluatedTableName = out.TableNames[limit-1]
			break
		}
		out.TableNames = append(out.TableNames, name)
	}
	return out, nil
}
