package setupcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/cmdflag"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/groupstart"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/queueflags"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/internal/broker/kafkatopic"
)

type startGroupFlags struct {
	kafka        queueflags.KafkaFlags
	at, copyFrom string
	confirm      *cli.ConfirmFlags
}

func (a *app) newStartGroupCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use: "start-group", Short: "Choose where a new Kafka consumer group starts", Args: cmdflag.NoArgs,
		Long: `start-group previews the first offsets of a consumer group for the given topics. With --apply or --yes,
it commits them. It needs no table and writes no audit entry. Choose one of these:

  --copy-from GROUP  The worker replaces that group's consumer, and continues where it stopped.
  --at beginning     No other consumer has done this work. Every record in the topic runs.
  --at end           None of the records that are now in the topic may run.

Stop the consumers of both groups first. start-group exits with 3 if either group may be active, or if
the new group has already started on one of the topics. It never moves an existing offset. It also exits
with 3 if the old group has retries left in its retry topic, lacks an offset for a partition that has
records, or has an offset beyond a partition's end.

Use the worker's Kafka credentials, because committing needs READ on the group and on each topic.
--copy-from also needs DESCRIBE on the old group. See docs/kafka.md#start-a-new-group.`,
		Example: `  claimonce start-group --brokers localhost:9092 --topic refunds --group refunds --copy-from legacy
  claimonce start-group --brokers localhost:9092 --topic refunds --group refunds --at beginning --apply`,
	}
	s, f := &startGroupFlags{confirm: cli.AddConfirmFlags(cmd)}, cmd.Flags()
	a.Brokers.AddKafkaFlags(cmd, &s.kafka, "`name` of the worker's Kafka topic, or a comma-separated list")
	f.StringVar(&s.kafka.Group, "group", "", "the worker's Kafka consumer `group`")
	f.StringVar(&s.at, "at", "", "`position` at which to start: beginning or end")
	f.StringVar(&s.copyFrom, "copy-from", "", "the `group` whose offsets to copy")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := errors.Join(cmdflag.RejectEmpty(cmd, "at", "copy-from"), s.validate()); err != nil {
			return exit.Usagef("%w", err)
		}
		if err := a.Brokers.LoadKafkaCredentials(cmd.Context(), &s.kafka); err != nil {
			return err
		}
		return explainStartGroupError(a.startGroup(cmd.Context(), s))
	}
	return cmd
}

func (s *startGroupFlags) validate() error {
	switch k := &s.kafka; {
	case k.Group == "" || len(k.Topics) == 0 || slices.Contains(k.Topics, ""):
		return errors.New("specify the worker's --group and --topic")
	case (s.at == "") == (s.copyFrom == ""):
		return errors.New("specify either --copy-from with the old group's name or, " +
			"only if no other consumer has done this work, --at beginning or --at end")
	case s.at != "" && s.at != "beginning" && s.at != "end":
		return fmt.Errorf("--at is %q; it must be beginning or end", s.at)
	case s.copyFrom == k.Group:
		return errors.New("--copy-from and --group must differ")
	}
	return s.kafka.ValidateConnection()
}

func (a *app) startGroup(ctx context.Context, s *startGroupFlags) error {
	client, err := s.kafka.NewClient()
	if err != nil {
		return err
	}
	defer client.Close()
	plan, err := groupstart.NewPlan(ctx, client, groupstart.Request{
		Group: s.kafka.Group, Topics: s.kafka.Topics, AtEnd: s.at == "end", CopyFrom: s.copyFrom,
	})
	if err != nil {
		return err
	}
	if err := a.printGroupPlan(plan); err != nil {
		return err
	}
	if plan.IsApplied {
		fmt.Fprintf(a.Stderr, "the group %s already has these offsets\n", plan.Group)
		return nil
	}
	confirmed, err := a.Confirm(ctx, s.confirm, "Start the group "+plan.Group+" at these offsets?")
	if err != nil {
		return err
	}
	if !confirmed {
		a.SuggestApply()
		return nil
	}
	if err := plan.Apply(ctx, client); err != nil {
		return err
	}
	fmt.Fprintf(a.Stderr, "committed the offsets of the group %s; you can start its workers\n", plan.Group)
	return nil
}

func explainStartGroupError(err error) error {
	_, hasCode := exit.CodeOf(err)
	switch {
	case err == nil, hasCode:
		return err
	case errors.Is(err, groupstart.ErrRefused):
		return exit.WithCode(exit.Rejected, err)
	case kafkatopic.IsDenied(err):
		return fmt.Errorf("%w (grant this user READ on the group and its topics, "+
			"and DESCRIBE on a group that it copies; %s)", err, kafkatopic.SeeACLs)
	}
	return fmt.Errorf("%w (check the names, that all brokers are reachable, and whether they need TLS or SASL)", err)
}

// groupOffsetJSON is the --json form of one partition's plan.
type groupOffsetJSON struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
	Skipped   int64  `json:"skipped"`
	Unread    int64  `json:"unread"`
}

func (a *app) printGroupPlan(plan *groupstart.Plan) error {
	if len(plan.OtherTopics) > 0 {
		fmt.Fprintf(a.Stderr, "warning: the group %s also has offsets for %s; "+
			"add any of those topics that the worker reads, such as its retry topic, to --topic\n",
			plan.CopyFrom, strings.Join(plan.OtherTopics, ", "))
	}
	if a.JSON {
		return cli.PrintJSONLines(a.Terminal, plan.Partitions, func(p groupstart.Partition) groupOffsetJSON {
			return groupOffsetJSON{p.Commit.Topic, p.Commit.Partition, p.Commit.At, p.Skipped(), p.Unread()}
		})
	}
	var skipped, unread int64
	termtext.PrintColumns(a.Stdout, func(line func(...string)) {
		line("TOPIC", "PARTITION", "OFFSET", "SKIPS", "READS")
		for _, p := range plan.Partitions {
			line(p.Commit.Topic, strconv.Itoa(int(p.Commit.Partition)), strconv.FormatInt(p.Commit.At, 10),
				strconv.FormatInt(p.Skipped(), 10), strconv.FormatInt(p.Unread(), 10))
			skipped += p.Skipped()
			unread += p.Unread()
		}
	})
	fmt.Fprintf(a.Stdout, "\nrecords that the worker will never run: %d\n"+
		"records that it will run, even if another consumer has, unless their keys are stored: %d\n", skipped, unread)
	return nil
}
