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
// The console has the actions and the rules of package admin and the command line. A decision needs a permission, a
// reason and an audit entry. It holds only for the revision of the record that the user saw.
//
// Opening a page never scans the table, receives a message or writes. All tabs share one poll of the attention list
// every 10 seconds. The pages work without JavaScript and load nothing from other hosts.
//
// The console keeps in memory the dead letters that it has received, the proposals that await a second operator's
// approval, and the reports of actions. Send all users to the same replica.
//
// This package's API is not promised: any release may change it.
package console
