package console

import (
	"cmp"
	"net/url"

	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// A proposalSubject identifies the audit history that holds the proposals for one operation, or for one dead letter
// without a key. An entry stores only the key's hash, because the audit trail outlives the records and their erasure.
type proposalSubject struct {
	Key     store.Key // ID is empty if the console knows only the hash, or there is no key.
	KeyHash string
}

func subjectOfKey(key store.Key) proposalSubject { return proposalSubject{key, key.Hash()} }

func subjectOfEntry(e audit.Entry) proposalSubject {
	return proposalSubject{store.Key{Tenant: e.Tenant, Operation: e.Operation}, e.KeyHash}
}

// subject returns the dead letter's key, which may lack an operation name, or the message itself if its key is missing
// or invalid.
func (l deadLetter) subject() proposalSubject {
	key := l.Record.Key
	if (store.Key{Tenant: key.Tenant, Operation: cmp.Or(key.Operation, "any"), ID: key.ID}).Validate() == nil {
		return subjectOfKey(key)
	}
	if (store.Key{Tenant: key.Tenant, Operation: "any", ID: "any"}).Validate() != nil {
		key.Tenant = "" // An audit entry could not store it unchanged.
	}
	key.ID = ""
	return proposalSubject{key, messageHash(key, l.Message.ID)}
}

// messageHash stands in for the key hash of a dead letter without a key. No valid key contains a NUL, so a message
// never shares a history with an operation.
func messageHash(scope store.Key, messageID string) string {
	scope.ID = "\x00message " + messageID
	return scope.Hash()
}

// isMessage reports whether the subject is a dead letter without a key that has the given message ID.
func (s proposalSubject) isMessage(id string) bool { return s.KeyHash == messageHash(s.Key, id) }

// withID returns the subject with its key completed, unless id does not match the hash.
func (s proposalSubject) withID(id string) proposalSubject {
	if key := (store.Key{Tenant: s.Key.Tenant, Operation: s.Key.Operation, ID: id}); key.Hash() == s.KeyHash {
		s.Key = key
	}
	return s
}

// Name returns the key, or else its hash in the form that the search accepts.
func (s proposalSubject) Name() string { return cmp.Or(s.Key.ID, "hash:"+s.KeyHash) }

// URL returns the relative URL of the page that shows the subject's proposals.
func (s proposalSubject) URL() string {
	if s.Key.ID != "" {
		return "proposals?id=" + url.QueryEscape(s.Key.StoreID())
	}
	query := url.Values{"tenant": {s.Key.Tenant}, "operation": {s.Key.Operation}, "hash": {s.KeyHash}}
	return "proposals?" + query.Encode()
}

// subject returns the subject that a [proposalSubject.URL] or a proposal's form names.
func (req authorizedRequest) subject() proposalSubject {
	if key, err := store.ParseStoreID(req.form.Get("id")); err == nil {
		return subjectOfKey(key)
	}
	scope := store.Key{Tenant: req.form.Get("tenant"), Operation: req.form.Get("operation")}
	return proposalSubject{scope, req.formValue("hash")}
}
