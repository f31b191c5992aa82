// Package console serves web pages for the operator on call. They show which operations need attention, with their
// timelines. The operator can resolve an operation or redrive its dead letter.
//
// The quickest start is the command "claimonce console", which calls [Serve]. To add the pages to your own admin site,
// mount a [Console] behind your sign-in:
//
//	pages, err := console.New(console.Config{
//		Client:       &admin.Client{Dedupe: dedupeClient, AuditSink: auditTable, AuditReader: auditTable},
//		Hosts:        []string{"admin.example.com"},
//		Authenticate: signedIn, // your function: the user's name and permissions
//	})
//	mux.Handle("/admin/claimonce/", http.StripPrefix("/admin/claimonce", pages))
//
// Send all users to the same replica, because a console keeps received dead letters and proposals in memory.
//
// Opening a page never scans the table, receives a message or writes. All tabs share one query of the store every 10
// seconds. The pages work without JavaScript, and load nothing from other hosts. See docs/console.md for how to use
// them.
//
// This package's API is not promised: any release may change it.
package console
