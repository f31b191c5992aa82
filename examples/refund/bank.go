package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/dedupe/reconcile"
)

type bank struct{ url string }

// An entry is the bank's record of one refund.
type entry struct{ ID, Reference, Status string }

func (b bank) refund(ctx context.Context, downstreamKey string, r Refund) (string, error) {
	if r.Charge == "" || r.Cents <= 0 { // A missing or misspelled field arrives as zero.
		return "", dedupe.Permanent(errors.New("invalid refund"))
	}
	body, _ := json.Marshal(map[string]any{"reference": downstreamKey, "charge": r.Charge, "cents": r.Cents})
	var e entry
	if err := b.call(ctx, http.MethodPost, "/refunds", body, &e); err != nil {
		return "", err
	}
	switch e.Status {
	case "paid", "pending":
		return e.ID, nil
	case "declined": // A declined refund can have an id and status 200.
		return "", dedupe.Permanent(fmt.Errorf("refund %s was declined", e.ID))
	}
	return "", fmt.Errorf("unrecognized status %q", e.Status) // The bank may have paid.
}

func (b bank) call(ctx context.Context, method, path string, body []byte, result any) error {
	req, err := http.NewRequestWithContext(ctx, method, b.url+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := provider.NewHTTPClient().Do(req)
	if err == nil {
		defer func() { _ = resp.Body.Close() }()
	}
	if err := provider.Classifier(classify).Error(ctx, resp, err); err != nil {
		return err
	}
	return json.NewDecoder(resp.Body).Decode(result)
}

func classify(r provider.Response) provider.Classification {
	var body struct{ Code string }
	_ = json.Unmarshal(r.Body, &body) // A gateway's error page has no code.
	switch {
	case body.Code == "charge_disputed": // List your bank's declines here.
		return dedupe.Permanent
	case r.Status == 400, r.Status == 402, r.Status == 422:
		return provider.Inconclusive // An unfamiliar code may mean "already paid".
	}
	return nil // The status has its usual meaning.
}

func (b bank) find(ctx context.Context, q reconcile.Query) (id string, found bool, err error) {
	var entries []entry
	if err := b.call(ctx, http.MethodGet, "/refunds?reference="+q.DownstreamKey, nil, &entries); err != nil {
		return "", false, err
	}
	if entries == nil { // An empty list is not nil.
		return "", false, errors.New("the search returned no list")
	}
	for _, e := range entries {
		if e.Reference != q.DownstreamKey { // A bank may ignore a filter that it doesn't know.
			return "", false, fmt.Errorf("the search returned the unrelated refund %s", e.ID)
		}
		switch e.Status {
		case "paid", "pending":
			return e.ID, true, nil
		case "declined": // Another attempt may have been accepted.
		default:
			return "", false, fmt.Errorf("unrecognized status %q", e.Status)
		}
	}
	return "", false, nil
}
