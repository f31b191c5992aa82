package setupcmd

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/cmdflag"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/queueflags"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/console"
)

func (a *app) newConsoleCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use: "console", Short: "Open the web console on this machine", Args: cmdflag.NoArgs,
		Long: `console serves the web console until you interrupt it. Open the address that it prints. The address
signs in one browser and then stops working.

The console is read-only unless you add --decide. With --audit-table, it also shows worker activity,
operation histories and decisions. To see a queue and its dead letters, add the same flags that you
would pass to redrive. A single --operation limits the console to that operation. If you pass several,
it shows the records of all operations.

It listens only on loopback. To reach it from another machine, set --listen and use ssh -L.`,
		Example: `  claimonce console
  claimonce console --decide --operation refund --queue refunds --audit-table claimonce-audit
  claimonce console -o refund --brokers localhost:9092 --topic refunds --dead-letters refunds.dead --group refunds`,
	}
	w := a.Brokers.AddWorkerFlags(cmd)
	by := triage.Actor{}
	f := cmd.Flags()
	a.DB.AddActorFlags(cmd, &by, "")
	f.StringVar(&w.Kafka.Group, "group", "", "the worker's Kafka consumer `group`, to count waiting messages")
	cli.AddRenameFlags(cmd, w)
	decide := f.Bool("decide", false, "allow decisions, redrives, and viewing results and bodies")
	listen := f.String("listen", "127.0.0.1:0", "loopback `address`; port 0 picks a free port")
	cmd.RunE = a.DB.WithConnection(func(ctx context.Context, _ []string) error {
		user := console.User{Name: by.Name, Permissions: console.View}
		if *decide {
			user.Permissions |= console.ViewResults | console.ViewBodies | console.Decide | console.Redrive
			if err := a.DB.EnableAuditedWrites(ctx); err != nil {
				return err
			}
		}
		client := a.DB.AdminClient()
		if err := a.attachWorkerQueue(ctx, client, w); err != nil {
			return err
		}
		return a.Env.ServeConsole(ctx, *listen, console.Config{
			Client: client, Scope: admin.Scope(w.Scope()), Logger: a.Logger(),
			Authenticate: func(*http.Request) (console.User, error) { return user, nil },
		}, a.printConsoleURL)
	})
	return cmd
}

// attachWorkerQueue adds the worker's queue to client, if the flags specify one.
func (a *app) attachWorkerQueue(ctx context.Context, client *admin.Client, w *queueflags.WorkerSettings) error {
	if !w.HasBroker() {
		return nil
	}
	if err := a.Brokers.Connect(ctx, w); err != nil {
		return err
	}
	q, err := w.OpenQueue(ctx, a.Logger())
	name := strings.Join(w.Operations, ", ")
	client.Queues = map[string]admin.Queue{name: q}
	client.Routing = map[string]admin.Routing{name: admin.Routing(w.OperationRouting)}
	return err
}

func (a *app) printConsoleURL(url string) {
	if a.JSON {
		_ = a.PrintJSON(map[string]string{"url": url}) // This fails only if stdout is no longer writable.
		return
	}
	fmt.Fprintln(a.Stderr, "Open this address in your browser. It works only once. Press Ctrl-C to stop.")
	fmt.Fprintln(a.Stdout, url)
}
