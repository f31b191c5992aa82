package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
)

// sendMail simulates a mail server. Replace it with a call to your own. It rejects the first email to busy@example.com
// and hangs on the first email to slow@example.com.
func sendMail(ctx context.Context, e Email) error {
	// Track attempts in a file so that they survive a restart. The file does not exist on the first run.
	tried, _ := os.ReadFile("tried.txt")
	if err := os.WriteFile("tried.txt", fmt.Appendln(tried, e.To), 0o600); err != nil { //nolint:gosec // a fixed path
		return err
	}
	first := !strings.Contains(string(tried), e.To)
	switch {
	case first && e.To == "busy@example.com":
		return errors.New("451 try again later")
	case first && e.To == "slow@example.com":
		log.Print("mail server hangs")
		<-ctx.Done()
		return context.Cause(ctx)
	}
	log.Printf("sent to %s", e.To)
	return nil
}
