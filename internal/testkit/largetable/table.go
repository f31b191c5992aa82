// Package largetable makes a DynamoDB table in the awstest emulator appear to hold any number of completed records, so
// that tests can measure the time and cost of scanning a huge table. The records are generated on demand and use no
// memory. Use the package in a synctest bubble, because it sleeps to simulate the latency of each page.
package largetable

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/std/backoff"
)

const (
	// TemplateID is the key of the record that serves as the template for synthetic records; see
	// [SyntheticTable.SetRecordCount]. Each copy replaces this string with its own [SyntheticRecordID].
	TemplateID = "synthetic-template-00"
	// RecordBytes is the billed size of each synthetic record, as measured on a record with one completed step.
	RecordBytes = 424

	idPrefix      = "synthetic-"
	pageBytes     = 1 << 20
	readUnitBytes = 4 << 10
	// Latency grows linearly from roundTripLatency for an empty page to fullPageLatency for a full one.
	roundTripLatency = 5 * time.Millisecond
	fullPageLatency  = 100 * time.Millisecond
)

// SyntheticRecordID returns the key of the nth synthetic record.
func SyntheticRecordID(n int64) string { return fmt.Sprintf("%s%011d", idPrefix, n) }

// A SyntheticTable is an [http.RoundTripper] that intercepts requests to awstest. Each Scan segment returns its
// synthetic records before its real ones. A Scan with a projection is assumed to come from the reconciler, which
// filters out completed records, so it reads the synthetic records but returns none. Any other Scan returns all of
// them, regardless of its filter.
type SyntheticTable struct {
	next http.RoundTripper

	mu              sync.Mutex
	records         int64
	reportedRecords int64
	template        [][]byte // the JSON of an item, split at each TemplateID
	usage           ScanUsage
	inFlight        int
}

// ScanUsage holds statistics about scans of the synthetic records.
type ScanUsage struct {
	Records     int64
	ReadUnits   float64
	MaxInFlight int
}

// New returns a table without synthetic records. next is the transport of awstest's client.
func New(next http.RoundTripper) *SyntheticTable { return &SyntheticTable{next: next} }

// SetRecordCount sets the number of synthetic records. If scans need to return full records, first create the template
// by completing an operation with the key [TemplateID] through this transport.
func (t *SyntheticTable) SetRecordCount(records int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.records = records
	t.reportedRecords = records
}

// SetReportedSize overrides the table size that DescribeTable reports, until the next call to SetRecordCount.
func (t *SyntheticTable) SetReportedSize(records int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.reportedRecords = records
}

// Usage returns the scan statistics accumulated so far.
func (t *SyntheticTable) Usage() ScanUsage {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.usage
}

// dynamoRequest holds the DynamoDB request fields that SyntheticTable needs.
type dynamoRequest struct {
	Item                          json.RawMessage
	Segment, TotalSegments, Limit int64
	ProjectionExpression          string
	ExclusiveStartKey             struct{ ID struct{ S string } }
}

// RoundTrip implements [http.RoundTripper].
func (t *SyntheticTable) RoundTrip(r *http.Request) (*http.Response, error) {
	operation, ok := strings.CutPrefix(r.Header.Get("X-Amz-Target"), "DynamoDB_20120810.")
	if !ok {
		return t.next.RoundTrip(r)
	}
	var in dynamoRequest
	body, err := io.ReadAll(r.Body)
	if err := errors.Join(err, r.Body.Close(), json.Unmarshal(body, &in)); err != nil {
		return nil, err
	}
	switch {
	case operation == "Scan":
		return t.serveScan(r, body, in)
	case operation == "DescribeTable":
		return t.serveDescribeTable(r, body)
	case bytes.Contains(in.Item, []byte(TemplateID)):
		t.mu.Lock()
		t.template = bytes.Split(in.Item, []byte(TemplateID))
		t.mu.Unlock()
	}
	return t.forwardToEmulator(r, body)
}

func (t *SyntheticTable) forwardToEmulator(r *http.Request, body []byte) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Body = io.NopCloser(bytes.NewReader(body))
	r.ContentLength = int64(len(body))
	return t.next.RoundTrip(r)
}

func (t *SyntheticTable) serveDescribeTable(r *http.Request, body []byte) (*http.Response, error) {
	resp, err := t.forwardToEmulator(r, body)
	if err != nil || resp.StatusCode != http.StatusOK {
		return resp, err
	}
	var out struct{ Table map[string]any }
	if err := errors.Join(json.NewDecoder(resp.Body).Decode(&out), resp.Body.Close()); err != nil {
		return nil, err
	}
	t.mu.Lock()
	records := t.reportedRecords
	t.mu.Unlock()
	out.Table["ItemCount"] = records
	out.Table["TableSizeBytes"] = records * RecordBytes
	body, err = json.Marshal(out)
	return respond(r, body), err
}

func (t *SyntheticTable) contents() (records int64, template [][]byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.records, t.template
}

func (t *SyntheticTable) serveScan(r *http.Request, body []byte, in dynamoRequest) (*http.Response, error) {
	records, template := t.contents()
	segments := max(in.TotalSegments, 1)
	from, end := records*in.Segment/segments, records*(in.Segment+1)/segments
	if cursor := in.ExclusiveStartKey.ID.S; cursor != "" {
		last, err := strconv.ParseInt(strings.TrimPrefix(cursor, idPrefix), 10, 64)
		if err != nil { // The scan has reached the real records.
			return t.forwardToEmulator(r, body)
		}
		from = last + 1
	}
	if from >= end {
		return t.scanRealRecords(r, body)
	}
	count := min(end-from, pageBytes/RecordBytes, cmp.Or(in.Limit, pageBytes))
	if err := t.simulatePageRead(r, count); err != nil {
		return nil, err
	}
	if in.ProjectionExpression != "" {
		template = nil
	}
	return respond(r, encodePage(template, from, count)), nil
}

// scanRealRecords reads the first page of a segment from awstest.
func (t *SyntheticTable) scanRealRecords(r *http.Request, body []byte) (*http.Response, error) {
	var members map[string]json.RawMessage
	if err := json.Unmarshal(body, &members); err != nil {
		return nil, err
	}
	delete(members, "ExclusiveStartKey")
	body, err := json.Marshal(members)
	if err != nil {
		return nil, err
	}
	return t.forwardToEmulator(r, body)
}

// simulatePageRead records the cost of reading a page and sleeps to simulate its latency.
func (t *SyntheticTable) simulatePageRead(r *http.Request, records int64) error {
	size := records * RecordBytes
	t.mu.Lock()
	t.inFlight++
	t.usage.MaxInFlight = max(t.usage.MaxInFlight, t.inFlight)
	t.usage.Records += records
	t.usage.ReadUnits += float64((size+readUnitBytes-1)/readUnitBytes) / 2
	t.mu.Unlock()

	backoff.Sleep(r.Context(), roundTripLatency+(fullPageLatency-roundTripLatency)*time.Duration(size)/pageBytes)

	t.mu.Lock()
	defer t.mu.Unlock()
	t.inFlight--
	return r.Context().Err()
}

// encodePage returns the JSON body of a Scan response. If template is nil, the page has no items, as if the filter had
// excluded every record.
func encodePage(template [][]byte, from, count int64) []byte {
	var items [][]byte
	for n := from; template != nil && n < from+count; n++ {
		items = append(items, bytes.Join(template, []byte(SyntheticRecordID(n))))
	}
	return fmt.Appendf(nil, `{"Count":%d,"ScannedCount":%d,"LastEvaluatedKey":{"id":{"S":%q}},"Items":[%s]}`,
		len(items), count, SyntheticRecordID(from+count-1), bytes.Join(items, []byte(",")))
}

func respond(r *http.Request, body []byte) *http.Response {
	return &http.Response{
		StatusCode: http.StatusOK, Header: http.Header{"Content-Type": {"application/x-amz-json-1.0"}},
		Body: io.NopCloser(bytes.NewReader(body)), ContentLength: int64(len(body)), Request: r,
	}
}
