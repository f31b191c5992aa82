package storetest_test

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/claimonce/claimonce/store"
)

// fieldMutants drop each field of a record, also those that it will get one day.
func fieldMutants() map[string]breakage {
	list := map[string]breakage{
		"modes are numbers from zero": storing("states", func(rec *store.Record) {
			if rec.Recovery.Mode == store.Rerun {
				rec.Recovery.Mode = 0
			}
		}),
		"attention is a flag": storing("states", func(rec *store.Record) {
			rec.Attention.Reasons = min(rec.Attention.Reasons, 1)
		}),
		"attention needs a time": storing("states", func(rec *store.Record) {
			if rec.Attention.At.IsZero() {
				rec.Attention.Reasons = 0
			}
		}),
		"unknown is stored as retryable": storing("states", func(rec *store.Record) {
			if rec.State == store.StateUnknown {
				rec.State = store.StateRetryable
			}
		}),
		"terminated is stored as failed": storing("states", func(rec *store.Record) {
			if rec.State == store.StateTerminated {
				rec.State = store.StateFailed
			}
		}),
		"a resolved doubt is stored as none": storing("states", func(rec *store.Record) {
			if rec.Doubt == store.DoubtResolvedForRetry {
				rec.Doubt = store.DoubtNone
			}
		}),
		"numbers are floats": storing("numbers", func(rec *store.Record) {
			rec.Lease.Fence = int64(float64(rec.Lease.Fence))
		}),
		"attempts of one byte": storing("numbers", func(rec *store.Record) {
			rec.Retry.Attempt = int(uint8(rec.Retry.Attempt))
		}),
		"times to the second": storing("times", func(rec *store.Record) {
			rec.Lease.ClaimedAt = rec.Lease.ClaimedAt.Truncate(time.Second)
		}),
		"times of 32 bits": storing("times", func(rec *store.Record) {
			rec.CreatedAt = rec.CreatedAt.Add(-time.Duration(rec.CreatedAt.Unix()>>31) << 31 * time.Second)
		}),
		"times of another zone": storing("times", func(rec *store.Record) {
			rec.Lease.LockedUntil = rec.Lease.LockedUntil.In(time.FixedZone("", 3600))
		}),
		"expiry is rounded down to the minute": storing("times", func(rec *store.Record) {
			rec.ExpiresAt = rec.ExpiresAt.Truncate(time.Minute)
		}),
		"a reason is made UTF-8": storing("text", func(rec *store.Record) {
			rec.Reason = strings.ToValidUTF8(rec.Reason, "\ufffd")
		}),
		"a reason ends at NUL": storing("text", func(rec *store.Record) {
			rec.Reason, _, _ = strings.Cut(rec.Reason, "\x00")
		}),
		"a reason is trimmed": storing("text", func(rec *store.Record) {
			rec.Reason = strings.TrimSpace(rec.Reason)
		}),
		"a reason is composed": storing("text", func(rec *store.Record) {
			rec.Reason = strings.ReplaceAll(rec.Reason, "e\u0301", "é")
		}),
		"step names are UTF-8": storing("text", func(rec *store.Record) {
			rec.Steps = slices.DeleteFunc(rec.Steps, func(m store.Step) bool { return !utf8.ValidString(m.Name) })
		}),
		"header names without case": storing("text", func(rec *store.Record) {
			if rec.Result != nil && rec.Result.Headers != nil {
				lower := map[string]string{}
				for name, value := range rec.Result.Headers {
					lower[strings.ToLower(name)] = value
				}
				rec.Result.Headers = lower
			}
		}),
		"no steps for an empty list": storing("steps", func(rec *store.Record) {
			if len(rec.Steps) == 0 {
				rec.Steps = nil
			}
		}),
		"steps by name": storing("steps", func(rec *store.Record) {
			slices.SortStableFunc(rec.Steps, func(a, b store.Step) int { return strings.Compare(a.Name, b.Name) })
		}),
		"one step for each name": storing("steps", func(rec *store.Record) {
			rec.Steps = slices.CompactFunc(rec.Steps, func(a, b store.Step) bool { return a.Name == b.Name })
		}),
		"fifty steps": storing("steps", func(rec *store.Record) { rec.Steps = rec.Steps[:min(len(rec.Steps), 50)] }),
	}
	for path := range paths(reflect.TypeFor[store.Record](), nil) {
		list["drops "+path] = storing("fields", func(rec *store.Record) {
			zeroField(rec, strings.Split(path, ".")...)
		})
		list["conflicts without "+path] = responding("fields",
			func(current store.Record, err error, _ store.Record) (store.Record, error) {
				if errors.Is(err, store.ErrConflict) {
					zeroField(&current, strings.Split(path, ".")...)
				}
				return current, err
			})
	}
	for _, name := range []string{"Schema", "Key", "State", "Revision"} {
		list["loads without "+name] = broken("write", func(m *mutant) {
			m.load = func(ctx context.Context, key store.Key) (store.Record, error) {
				rec, err := m.Store.Load(ctx, key)
				zeroField(&rec, name)
				return rec, err
			}
		})
		list["conflicts without "+name] = responding("conflict shows what is stored",
			func(current store.Record, err error, _ store.Record) (store.Record, error) {
				if errors.Is(err, store.ErrConflict) {
					zeroField(&current, name)
				}
				return current, err
			})
	}
	maps.Copy(list, cutMutants())
	for path := range paths(reflect.TypeFor[store.Step](), nil) {
		list["drops a step's "+path] = storing("fields", func(rec *store.Record) {
			for i := range rec.Steps {
				reflect.ValueOf(&rec.Steps[i]).Elem().FieldByName(path).SetZero()
			}
		})
	}
	return list
}

// cutMutants keep texts in columns that are too short for some.
func cutMutants() map[string]breakage {
	cut := func(n int, field func(rec *store.Record) *string) breakage {
		return storing("text", func(rec *store.Record) {
			if s := field(rec); s != nil {
				*s = (*s)[:min(len(*s), n)]
			}
		})
	}
	ofResult := func(field func(res *store.Result) *string) func(rec *store.Record) *string {
		return func(rec *store.Record) *string {
			if rec.Result == nil {
				return nil
			}
			return field(rec.Result)
		}
	}
	return map[string]breakage{
		"reasons of 64 bytes":        cut(64, func(rec *store.Record) *string { return &rec.Reason }),
		"reasons of 255 bytes":       cut(255, func(rec *store.Record) *string { return &rec.Reason }),
		"owners of 40 bytes":         cut(40, func(rec *store.Record) *string { return &rec.Lease.Owner }),
		"reconcilers of 40 bytes":    cut(40, func(rec *store.Record) *string { return &rec.Reconcile.Owner }),
		"fingerprints of 64 bytes":   cut(64, func(rec *store.Record) *string { return &rec.Fingerprint }),
		"content types of 255 bytes": cut(255, ofResult(func(res *store.Result) *string { return &res.ContentType })),
		"omissions of 16 bytes":      cut(16, ofResult(func(res *store.Result) *string { return &res.Omitted })),
		"steps of 32 bytes": cut(32, func(rec *store.Record) *string {
			if len(rec.Steps) == 0 {
				return nil
			}
			return &rec.Steps[0].Name
		}),
		"reasons of 255 characters": storing("text", func(rec *store.Record) {
			if r := []rune(rec.Reason); len(r) > 255 {
				rec.Reason = string(r[:255])
			}
		}),
	}
}

// paths are those of all fields, with those of the groups and the result.
func paths(t reflect.Type, above []string) map[string]bool {
	all := map[string]bool{}
	for _, f := range reflect.VisibleFields(t) {
		path := append(slices.Clone(above), f.Name)
		switch {
		case slices.Contains([]string{"Schema", "Key", "State", "Revision", "Unavailable"}, f.Name):
			continue // other rules are theirs
		case hasFields(f.Type):
			maps.Copy(all, paths(f.Type, path))
			continue // a group has no value of its own
		case f.Type.Kind() == reflect.Pointer:
			maps.Copy(all, paths(f.Type.Elem(), path))
		}
		all[strings.Join(path, ".")] = true
	}
	return all
}

// changingBody changes the bodies that are longer than some bytes.
func changingBody(rule string, longer int, change func([]byte) []byte) breakage {
	return storing(rule, func(rec *store.Record) {
		if rec.Result != nil && len(rec.Result.Body) > longer {
			rec.Result.Body = change(rec.Result.Body)
		}
	})
}

func resultMutants() map[string]breakage {
	onResult := func(rule string, change func(res *store.Result)) breakage {
		return storing(rule, func(rec *store.Record) {
			if rec.Result != nil {
				change(rec.Result)
			}
		})
	}
	return map[string]breakage{
		"no body for an empty one": onResult("bodies", func(res *store.Result) {
			res.Body = append([]byte(nil), res.Body...)
		}),
		"an empty body for none": onResult("bodies", func(res *store.Result) {
			res.Body = append([]byte{}, res.Body...)
		}),
		"no headers for an empty map": onResult("bodies", func(res *store.Result) {
			if len(res.Headers) == 0 {
				res.Headers = nil
			}
		}),
		"no result for an empty one": storing("bodies", func(rec *store.Record) {
			if rec.Result != nil && reflect.ValueOf(*rec.Result).IsZero() {
				rec.Result = nil
			}
		}),
		"results are said to be unavailable": onResult("bodies", func(res *store.Result) { res.Unavailable = true }),
		"headers joined by lines": onResult("bodies", func(res *store.Result) {
			for name, value := range res.Headers {
				res.Headers[name], _, _ = strings.Cut(value, "\r\n")
			}
		}),
		"bodies are texts": changingBody("bodies", 0, func(b []byte) []byte {
			return bytes.ToValidUTF8(b, []byte("?"))
		}),
		"bodies end at zero": changingBody("bodies", 0, func(b []byte) []byte {
			b, _, _ = bytes.Cut(b, []byte{0})
			return b
		}),
		"bodies of 1,024 bytes":    changingBody("large results", 1024, func(b []byte) []byte { return b[:1024] }),
		"bodies of 64 KiB":         changingBody("large results", 64<<10, func(b []byte) []byte { return b[:64<<10] }),
		"large bodies are missing": changingBody("large results", 100<<10, func([]byte) []byte { return []byte{} }),
		"bodies of 1 MiB":          changingBody("too large", 1<<20, func(b []byte) []byte { return b[:1<<20] }),
		"too large without a name": limited("too large",
			errors.New("item size has exceeded the maximum allowed size")),
		"too large, and it is gone": tooLargeIsGone(),
		"keys of 255 bytes": broken("longest key", func(m *mutant) {
			m.swap = func(
				ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
			) (store.Record, error) {
				if len(key.StoreID()) > 600 {
					return store.Record{}, errors.New("value too long")
				}
				return m.Store.CompareAndSwap(ctx, key, expect, next)
			}
		}),
		"large results by owner alone": resultsByOwner(),
	}
}

// limited rejects large records with an error of its own.
func limited(rule string, rejection error) breakage {
	return broken(rule, func(m *mutant) {
		m.swap = func(
			ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
		) (store.Record, error) {
			if next.Result != nil && len(next.Result.Body) > 1<<20 {
				return store.Record{}, rejection
			}
			return m.Store.CompareAndSwap(ctx, key, expect, next)
		}
	})
}

func tooLargeIsGone() breakage {
	return broken("too large", func(m *mutant) {
		m.swap = func(
			ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
		) (store.Record, error) {
			if next.Result != nil && len(next.Result.Body) > 1<<20 {
				m.Delete(key)
				return store.Record{}, store.ErrTooLarge
			}
			return m.Store.CompareAndSwap(ctx, key, expect, next)
		}
	})
}

// resultsByOwner keeps large bodies apart under the owner's token: a rejected write replaces the body of the one that
// stands.
func resultsByOwner() breakage {
	return broken("large results", func(m *mutant) {
		parts := newParts()
		m.swap = func(
			ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
		) (store.Record, error) {
			if next.Result != nil && len(next.Result.Body) > 1024 {
				parts.set(next.Lease.Owner, next.Result.Body)
			}
			current, err := m.Store.CompareAndSwap(ctx, key, expect, next)
			return parts.join(current), err
		}
		m.load = func(ctx context.Context, key store.Key) (store.Record, error) {
			rec, err := m.Store.Load(ctx, key)
			return parts.join(rec), err
		}
	})
}

func copyMutants() map[string]breakage {
	keepBody := func(rec store.Record) store.Record {
		c := rec.Clone()
		if rec.Result != nil {
			c.Result.Body = rec.Result.Body
		}
		return c
	}
	keepHeaders := func(rec store.Record) store.Record {
		c := rec.Clone()
		if rec.Result != nil {
			c.Result.Headers = rec.Result.Headers
		}
		return c
	}
	keepSteps := func(rec store.Record) store.Record {
		c := rec.Clone()
		c.Steps = rec.Steps
		return c
	}
	keepLabels := func(rec store.Record) store.Record {
		c := rec.Clone()
		c.Labels = rec.Labels
		return c
	}
	keepResult := func(rec store.Record) store.Record {
		c := rec.Clone()
		c.Result = rec.Result
		return c
	}
	list := map[string]breakage{
		"compresses a body in its place": bareOf("leaves what it is given", func(b *bare) {
			b.in = func(rec store.Record) store.Record {
				kept := rec.Clone()
				if rec.Result != nil {
					clear(rec.Result.Body)
				}
				return kept
			}
		}),
		"takes headers out": responding("leaves what it is given",
			func(current store.Record, err error, next store.Record) (store.Record, error) {
				if err != nil && next.Result != nil {
					delete(next.Result.Headers, "ETag")
				}
				return current, err
			}),
	}
	for what, keep := range map[string]func(store.Record) store.Record{
		"body": keepBody, "headers": keepHeaders, "steps": keepSteps, "labels": keepLabels, "result": keepResult,
	} {
		list["keeps the "+what+" that it is given"] = bareOf("copies what it is given", func(b *bare) { b.in = keep })
		list["keeps the "+what+" that it returns"] = bareOf("copies what it returns", func(b *bare) { b.out = keep })
	}
	return list
}

func idMutants() map[string]breakage {
	idOf := func(rule string, id func(k store.Key) string) breakage {
		return bareOf(rule, func(b *bare) { b.id = id })
	}
	join := func(sep string) func(store.Key) string {
		return func(k store.Key) string { return k.Tenant + sep + k.Operation + sep + k.ID }
	}
	changed := func(change func(string) string) breakage {
		return idOf("ids", func(k store.Key) string { return change(k.StoreID()) })
	}
	escape := strings.NewReplacer("/", "%2F") // and leaves % as it is
	short := func(s string, n int) string { return s[:min(len(s), n)] }
	list := map[string]breakage{
		"ids without a separator":   idOf("ids at random", join("")),
		"ids without the tenant":    idOf("ids", func(k store.Key) string { return k.Operation + "\x00\x00" + k.ID }),
		"ids without the operation": idOf("ids", func(k store.Key) string { return k.Tenant + "\x00\x00" + k.ID }),
		"ids of the operation's length": idOf("ids at random", func(k store.Key) string {
			return strings.Repeat("x", len(k.Operation)) + k.Tenant + k.Operation + k.ID
		}),
		"ids with / escaped by half": idOf("ids", func(k store.Key) string {
			return escape.Replace(k.Tenant) + "/" + escape.Replace(k.Operation) + "/" + escape.Replace(k.ID)
		}),
		"ids without case":        changed(strings.ToLower),
		"ids with blanks trimmed": changed(strings.TrimSpace),
		"ids that end at NUL":     changed(func(s string) string { s, _, _ = strings.Cut(s, "\x00"); return s }),
		"ids composed": changed(func(s string) string {
			return strings.NewReplacer("e\u0301", "é", "a\u0301", "á").Replace(s)
		}),
		"ids of 255 bytes": changed(func(s string) string { return short(s, 255) }),
		"tenants of 64 bytes": idOf("ids", func(k store.Key) string {
			k.Tenant = short(k.Tenant, 64)
			return k.StoreID()
		}),
		"no tenant is the default one": idOf("ids", func(k store.Key) string {
			if k.Tenant == "" {
				k.Tenant = "default"
			}
			return k.StoreID()
		}),
		"ids made UTF-8": idOf("keys that are no UTF-8", func(k store.Key) string {
			return strings.ToValidUTF8(k.StoreID(), "\ufffd")
		}),
		"no UTF-8 is another error": broken("keys that are no UTF-8", func(m *mutant) {
			m.swap = func(
				ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
			) (store.Record, error) {
				if strings.ToValidUTF8(key.StoreID(), "") != key.StoreID() {
					return store.Record{}, errors.New("invalid byte sequence")
				}
				return m.Store.CompareAndSwap(ctx, key, expect, next)
			}
		}),
		"a record under any key": bareOf("key of another", func(*bare) {}),
	}
	for _, sep := range []string{"/", ":", "#", "|", ",", "\x00", "\x1f", "_", "-", "."} {
		list["ids joined by "+strings.ToValidUTF8(sep, "")] = idOf("ids", join(sep))
	}
	return list
}
