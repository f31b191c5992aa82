package main

import (
	"strings"
	"testing"
	"time"
)

func TestARedriveMarksTheLettersThatCanPayAgain(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		s := openShop(r)
		s.queue += "-dlq"
		s.send("order-1")
		r.wantSays("redrive "+onlyRefunds, "goes!", "not found", "1 marked with ! can take effect twice")
		if out := r.does("redrive -o refund --queue refunds --json", 0); !strings.Contains(out, "can_pay_again") {
			t.Errorf("got %s, want can_pay_again", out)
		}
	})
}

// nextCommand returns the last command that the output suggests, as [rig.does] takes it.
func nextCommand(t *testing.T, out string) string {
	t.Helper()
	all := strings.Split(out, "\n  claimonce ")
	line, _, _ := strings.Cut(all[len(all)-1], "\n")
	args, err := words("claimonce " + line)
	if err != nil || len(all) == 1 {
		t.Fatalf("got %s and %v, want a next command", out, err)
	}
	for i := range args {
		args[i] = strings.ReplaceAll(args[i], " ", "~")
	}
	return strings.Join(args, " ")
}

func TestOneRedriveNamesTheNextAndRaisesNoFalseAlarm(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		s := openShop(r)
		s.down = true
		s.send("order-declined")
		s.send("")
		s.work(time.Minute)
		out := r.does(nextCommand(t, r.does("redrive -o refund --queue refunds", 0)), 0)
		if s.dead() != 0 {
			t.Errorf("got %s, want both letters sent back", out)
		}
		for _, part := range []string{"!", "redrive with --refused", "4:acme"} {
			if strings.Contains(out, part) {
				t.Errorf("got %s, want it without %q", out, part)
			}
		}
	})
}

// A person may fail an operation without knowing its outcome. Its next run has new downstream keys.
func TestAFailureThatAPersonDecidedKeepsItsWarning(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		s := openShop(r)
		s.send("order-lost")
		s.work(time.Hour)
		r.does("fail 4:acme6:refundorder-lost --reason closed --yes", 0)
		s.send("order-lost")
		s.work(time.Minute)
		out := r.does(nextCommand(t, r.does("redrive -o refund --queue refunds --yes", exitRefused)), 0)
		if !strings.Contains(out, "2 marked with !") || s.dead() != 2 {
			t.Errorf("got %s, want a preview that marks both letters", out)
		}
	})
}
