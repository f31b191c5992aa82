package keylist

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/claimonce/claimonce/internal/keytext"
	"github.com/claimonce/claimonce/store"
)

// This file refuses the spellings that a worker may not use. A worker respells the ids that it takes from a body or a
// function. A record under the id's own spelling would protect nothing, and nobody would notice.

func (o Options) check(key store.Key) error {
	err := key.Validate(keytext.Characters + o.Characters)
	// A comma joins the fields of a key. A quote is more likely the file's than the key's, and err says so.
	if char, spelling := firstUnspelled(key.ID, spellKey, `,"`+o.Characters); char != "" {
		if err == nil {
			err = store.ErrMalformedKey
		}
		return fmt.Errorf("%w. If your worker takes keys from the body or a function, write %s for %q, as "+
			"docs/keys.md says. Use --key-characters only for keys in an attribute or in dedupe.Do",
			err, spelling, char)
	}
	if err != nil || o.ExactTenants {
		return err
	}
	if strings.TrimSpace(key.Tenant) != key.Tenant {
		return errors.New("its tenant begins or ends with a space; remove that, or add --exact-tenants")
	}
	if char, spelling := firstUnspelled(key.Tenant, keytext.Tenant, ""); char != "" {
		return fmt.Errorf("if your worker takes tenants from the body or a function, write %s for %q, as "+
			"docs/keys.md says. Otherwise add --exact-tenants", spelling, char)
	}
	return nil
}

func spellKey(id string) string { return keytext.Key(id) }

// firstUnspelled returns the first character that spell would have changed and that is not allowed, or "".
func firstUnspelled(text string, spell func(string) string, allowed string) (char, spelling string) {
	for rest := keytext.Literal(text); rest != ""; rest = rest[len(char):] {
		_, size := utf8.DecodeRuneInString(rest)
		char = rest[:size]
		if spelling = spell(char); spelling != char && !strings.Contains(allowed, char) {
			return char, spelling
		}
	}
	return "", ""
}
