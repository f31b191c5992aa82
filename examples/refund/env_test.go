package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/consumer/consumertest"
)

// setEnv sets the worker's variables to the given name-value pairs, and clears the others.
func setEnv(t *testing.T, pairs ...string) {
	t.Helper()
	for _, name := range []string{"BANK_URL", "MAX_SEARCH_LAG", "LEDGER_TABLE", "NOTICE_QUEUE_URL"} {
		t.Setenv(name, "")
	}
	for i := 0; i < len(pairs); i += 2 {
		t.Setenv(pairs[i], pairs[i+1])
	}
}

func TestBadSettingStopsTheWorkerAndIsNamed(t *testing.T) {
	for _, c := range [][2]string{
		{"BANK_URL", ""},
		{"BANK_URL", "127.0.0.1:8080"},
		{"BANK_URL", "localhost/v1"},
		{"BANK_URL", "https://"},
		{"BANK_URL", "http://127.0.0.1/v1?key=1"},
		{"BANK_URL", "http://127.0.0.1/v1\n"},
		{"MAX_SEARCH_LAG", "60"},
		{"LEDGER_TABLE", "ledger"},
		{"NOTICE_QUEUE_URL", "notices"},
	} {
		setEnv(t, "BANK_URL", "http://127.0.0.1:1", c[0], c[1])
		if _, err := configFromEnv(t.Context()); err == nil || !strings.Contains(err.Error(), c[0]) {
			t.Errorf("%s=%q: got %v, want an error that names the variable", c[0], c[1], err)
		}
	}
}

func TestWorkerWithoutALedgerOnlyPays(t *testing.T) {
	fake, w := &fakeBank{}, consumertest.New(t)
	setEnv(t, "BANK_URL", fake.start(t).url+"/", "MAX_SEARCH_LAG", "8m")
	cfg, err := configFromEnv(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if got := w.Run(cfg, refund17()); got != consumertest.Completed || fake.payments() != 1 {
		t.Errorf("got %s with %d payments, want completed with 1", got, fake.payments())
	}
}

// The fake table stores the first write but reports an error, so the retry finds that the row exists.
func TestWorkerWithALedgerWritesOneRowAndNotifies(t *testing.T) {
	row := make(chan string, 1)
	table := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		request, _ := io.ReadAll(r.Body)
		select {
		case row <- string(request):
			http.Error(w, `{"__type":"InternalServerError"}`, http.StatusInternalServerError)
		default:
			http.Error(w, `{"__type":"ConditionalCheckFailedException"}`, http.StatusBadRequest)
		}
	}))
	defer table.Close()
	fake, w := &fakeBank{}, consumertest.New(t)
	setEnv(t, "BANK_URL", fake.start(t).url, "LEDGER_TABLE", "ledger", "NOTICE_QUEUE_URL", "notices",
		"AWS_ENDPOINT_URL_DYNAMODB", table.URL, "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "false", "AWS_PROFILE", "",
		"AWS_USE_FIPS_ENDPOINT", "false", "AWS_USE_DUALSTACK_ENDPOINT", "false", "AWS_MAX_ATTEMPTS", "1",
		"AWS_REGION", "us-east-1", "AWS_ACCESS_KEY_ID", "test", "AWS_SECRET_ACCESS_KEY", "test")
	cfg, err := configFromEnv(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	w.Run(cfg, refund17())
	wantNotice(t, w, `"result":"sent"`)
	if len(row) != 1 || !strings.Contains(<-row, "refund:refund-17") || fake.payments() != 1 {
		t.Errorf("got %d payments or no row for refund:refund-17, want one of each", fake.payments())
	}
}
