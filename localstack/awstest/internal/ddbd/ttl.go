package ddbd

import (
	"time"

	"github.com/claimonce/claimonce/localstack/awstest/internal/ddbd/attr"
)

type ttlSpecification struct {
	AttributeName string
	Enabled       bool
}

type updateTTLInput struct {
	TableName               string
	TimeToLiveSpecification *ttlSpecification
}

func (s *Server) updateTimeToLive(in *updateTTLInput) (any, error) {
	spec := in.TimeToLiveSpecification
	if spec == nil {
		return nil, missingMemberError("timeToLiveSpecification")
	}
	if spec.AttributeName == "" {
		return nil, missingMemberError("timeToLiveSpecification.attributeName")
	}
	t, err := s.findTableForControlPlane(in.TableName)
	if err != nil {
		return nil, err
	}
	switch {
	case spec.Enabled && t.ttlAttribute == spec.AttributeName:
		return nil, validationError("TimeToLive is already enabled")
	case spec.Enabled && t.ttlAttribute != "":
		return nil, validationError("TimeToLive is active on a different AttributeName: current AttributeName is %s",
			t.ttlAttribute)
	case !spec.Enabled && t.ttlAttribute == "":
		return nil, validationError("TimeToLive is already disabled")
	case !spec.Enabled && t.ttlAttribute != spec.AttributeName:
		return nil, validationError("TimeToLive is active on a different AttributeName: current AttributeName is %s",
			t.ttlAttribute)
	}
	t.ttlAttribute = ""
	if spec.Enabled {
		t.ttlAttribute = spec.AttributeName
	}
	return map[string]any{"TimeToLiveSpecification": spec}, nil
}

type ttlDescription struct {
	TimeToLiveStatus string
	AttributeName    string `json:",omitempty"`
}

func (s *Server) describeTimeToLive(in *tableNameInput) (any, error) {
	t, err := s.findTableForControlPlane(in.TableName)
	if err != nil {
		return nil, err
	}
	d := ttlDescription{"DISABLED", ""}
	if t.ttlAttribute != "" {
		d = ttlDescription{"ENABLED", t.ttlAttribute}
	}
	return map[string]any{"TimeToLiveDescription": d}, nil
}

// maxTTLAge is the cutoff for TTL deletion: DynamoDB does not delete items that expired longer ago than this.
const maxTTLAge = 5 * 365 * 24 * time.Hour

// DeleteExpired simulates DynamoDB's background TTL deletion, which may happen at any time after an item expires. In
// every table with TTL enabled, it deletes the items that expired before now, and it returns the number deleted. The
// deletions consume no capacity. Items that expired more than five years ago are kept, as documented at
// https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/time-to-live-ttl-before-you-start.html
func (s *Server) DeleteExpired(now time.Time) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	deleted := 0
	for _, t := range s.tables {
		if t.ttlAttribute == "" {
			continue
		}
		var expired []row
		for r := range t.rows.ascendFrom(rowKey{}) {
			if t.isItemExpired(r.item, now) {
				expired = append(expired, r)
			}
		}
		for _, r := range expired {
			t.saveOldItemForStaleReads(r.key, r.item, s.readLag)
			t.putOrDeleteItem(r.key, r.item, nil)
		}
		deleted += len(expired)
	}
	return deleted
}

func (t *table) isItemExpired(item attr.Item, now time.Time) bool {
	v := item[t.ttlAttribute]
	expiry, ok := v.Num.Int64()
	return v.Kind == attr.KindN && ok && expiry < now.Unix() && expiry > now.Add(-maxTTLAge).Unix()
}
