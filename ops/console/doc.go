// Package console serves a web UI for on-call operators. It shows the operations that need attention and their
// timelines, and lets an operator resolve an operation or redrive its dead letter.
//
// The quickest way to start is the "claimonce console" command, which calls [Serve]. To add the pages to your own admin
// site, mount a [Console] behind your authentication:
//
//	pages, err := console.New(console.Config{
//		Client:       &admin.Client{Dedupe: dedupeClient, AuditSink: auditTable, AuditReader: auditTable},
//		Hosts:        []string{"admin.example.com"},
//		Authenticate: signedIn, // your function, which returns the user's name and permissions
//	})
//	mux.Handle("/admin/claimonce/", http.StripPrefix("/admin/claimonce", pages))
//
// Route all users to the same replica, because a console keeps previews and received dead letters in memory.
//
// Viewing a page never scans the table, receives a message or writes anything. The store is polled every 10 seconds,
// and all open tabs share the result. The pages work without JavaScript and load nothing from other hosts. See
// docs/console.md for a usage guide.
//
// This package's API is not promised: any release may change it.
package console
