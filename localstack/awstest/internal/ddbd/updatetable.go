package ddbd

import (
	"slices"
)

type updateTableInput struct {
	TableName                   string
	AttributeDefinitions        []attributeDefinition
	GlobalSecondaryIndexUpdates []struct{ Create *indexInput }
}

// updateTable adds one index, and refuses requests that add none.
func (s *Server) updateTable(in *updateTableInput) (any, error) {
	if len(in.GlobalSecondaryIndexUpdates) != 1 || in.GlobalSecondaryIndexUpdates[0].Create == nil {
		return nil, unsupported("An UpdateTable that does not create exactly one index")
	}
	if err := checkDefinitions(in.AttributeDefinitions); err != nil {
		return nil, err
	}
	t, err := s.namedTable(in.TableName)
	if err != nil {
		return nil, err
	}
	create := in.GlobalSecondaryIndexUpdates[0].Create
	switch {
	case len(t.indexes) == maxIndexes:
		return nil, invalid("One or more parameter values were invalid: "+
			"GlobalSecondaryIndex count exceeds the per-table limit of %d", maxIndexes)
	case t.index(create.IndexName) != nil:
		return nil, invalid("Attempting to create an index which already exists")
	}
	// Change a copy, so that a refused update leaves the table untouched.
	changed := *t
	changed.indexes = slices.Clone(t.indexes)
	changed.definitions = mergeDefinitions(t, in.AttributeDefinitions)
	if err := changed.addIndex(create); err != nil {
		return nil, err
	}
	changed.dropUnusedDefinitions()
	*t = changed
	return map[string]any{"TableDescription": t.describe("UPDATING")}, nil
}

// mergeDefinitions keeps the definitions that existing keys need; the request's come first.
func mergeDefinitions(t *table, given []attributeDefinition) []attributeDefinition {
	merged := slices.Clone(given)
	for _, d := range t.definitions {
		if !slices.ContainsFunc(given, func(g attributeDefinition) bool { return g.AttributeName == d.AttributeName }) {
			merged = append(merged, d)
		}
	}
	return merged
}

func (t *table) dropUnusedDefinitions() {
	used := t.usedKeys()
	t.definitions = slices.DeleteFunc(slices.Clone(t.definitions), func(d attributeDefinition) bool {
		return !slices.ContainsFunc(used, func(e keyElement) bool { return e.AttributeName == d.AttributeName })
	})
}
