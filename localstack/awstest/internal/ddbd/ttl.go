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

// maxTTLAge is how long ago an item may have expired for the service still to delete it.
const maxTTLAge = 5 * 365 * 24 * time.Hour

// DeleteExpired does what the service's background process may do at any time after an
// item expired: it deletes the items whose TTL attribute lies before now, in every table
// with TTL on, and returns how many. Deletion is free of charge. Items that expired more
// than five years ago are left alone, as documented at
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
	at, ok := v.Num.Int64()
	return v.Kind == attr.KindN && ok && at < now.Unix() && at > now.Add(-maxTTLAge).Unix()
}
