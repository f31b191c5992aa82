package main

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/worker"
	"github.com/claimonce/claimonce/internal/admin"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/ops/operator"
)

func (a *app) console() *cobra.Command {
	cmd := &cobra.Command{
		Use: "console", Short: "Open the web console on this machine", Args: noKey,
		Long: `console serves the web console until you interrupt it. Open the address that it prints. The address
signs in one browser and then stops working.

The console is read-only unless you add --decide. With --audit-table it shows work, histories and
decisions. To see a queue and its dead letters, add the flags that you would give to redrive.
One --operation limits the console to that operation. With several, it shows the records of all.

It listens only on loopback. To reach it from another machine, set --listen and use ssh -L.`,
		Example: `  claimonce console
  claimonce console --decide --operation refund --queue refunds --audit-table claimonce-audit
  claimonce console -o refund --brokers localhost:9092 --topic refunds --dead-letters refunds.dead --group refunds`,
	}
	w := a.workerFlags(cmd)
	by := admin.Actor{}
	f := cmd.Flags()
	a.actorFlags(cmd, &by, "")
	f.StringVar(&w.Kafka.Group, "group", "", "the worker's Kafka consumer `group`, to count waiting messages")
	renamedTopicFlag(cmd, &w.Kafka)
	decide := f.Bool("decide", false, "allow decisions, redrives, and viewing results and bodies")
	listen := f.String("listen", "127.0.0.1:0", "loopback `address`; port 0 picks a free port")
	cmd.RunE = a.connected(func(ctx context.Context, _ []string) error {
		person := console.Person{Name: by.Name, Rights: console.See}
		if *decide {
			person.Rights |= console.SeeResults | console.SeeBodies | console.Decide | console.Redrive
			if err := a.openTrail(ctx); err != nil {
				return err
			}
		}
		client := a.publicClient()
		if err := a.addQueue(ctx, client, w); err != nil {
			return err
		}
		return a.serve(ctx, *listen, console.Config{
			Client: client, Scope: operator.Scope(w.Scope()), Logger: a.logger(),
			Who: func(*http.Request) (console.Person, error) { return person, nil },
		}, a.printAddress)
	})
	return cmd
}

// addQueue gives the client the worker's queue, if the flags name one.
func (a *app) addQueue(ctx context.Context, client *operator.Client, w *worker.Settings) error {
	if !w.HasBroker() {
		return nil
	}
	if err := a.connectWorker(ctx, w); err != nil {
		return err
	}
	q, err := w.OpenQueue(ctx, a.logger())
	name := strings.Join(w.Operations, ", ")
	client.Queues = map[string]operator.Queue{name: q}
	client.Routing = map[string]operator.Routing{name: operator.Routing(w.Routing)}
	return err
}

func (a *app) printAddress(url string) {
	if a.asJSON {
		_ = a.print(map[string]string{"url": url}) // It fails only if the reader has gone.
		return
	}
	fmt.Fprintln(a.err, "Open this address in your browser. Press Ctrl-C to stop.")
	fmt.Fprintln(a.out, url)
}
