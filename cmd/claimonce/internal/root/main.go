package root

import (
	"context"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
)

// Main runs the command line of the process, and exits. If version is empty, the version of the module is shown.
func Main(version string) {
	ctx, stopHangups := notifyOnHangup(context.Background())
	ctx, stop := notifyOnInterrupt(ctx)
	// A closed pipe must not kill the program; see cancelOnWriteError.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	a := &app{Session: cli.NewSession(processStreams(), processEnv()), version: version}
	slog.SetDefault(a.Logger()) // Keep the routine logs of stores and sources out of the command's output.
	code := a.run(ctx, os.Args[1:])
	interrupted := stop()
	stopHangups()
	if interrupted { // Even a command that finished its work despite Ctrl-C must stop the loop around it.
		raiseInterrupt()
	}
	os.Exit(code)
}

// notifyOnInterrupt returns a context that is canceled on SIGINT or SIGTERM. A second signal kills the program
// immediately. stop restores the default handling, and reports whether SIGINT was received. SIGTERM does not count,
// because answering it with SIGINT could kill the calling script.
func notifyOnInterrupt(ctx context.Context) (_ context.Context, stop func() (interrupted bool)) {
	interrupts := make(chan os.Signal, 1)
	ctx, stopSignals := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	signal.Notify(interrupts, os.Interrupt)
	stop = func() bool {
		stopSignals()
		signal.Stop(interrupts)
		return len(interrupts) > 0
	}
	context.AfterFunc(ctx, func() { stop() })
	return ctx, stop
}

// raiseInterrupt ends the program with SIGINT, which a shell also reports as exit code 130. If the program merely
// exited, bash would continue its loop or script after Ctrl-C, and so decide all the remaining keys:
// https://www.gnu.org/software/bash/manual/html_node/Signals.html
//
// It returns where the signal cannot end the program, such as on Windows or in a container's first process.
func raiseInterrupt() {
	self, err := os.FindProcess(os.Getpid())
	if err == nil && self.Pid != 1 && self.Signal(os.Interrupt) == nil {
		time.Sleep(time.Second) //nolint:forbidigo // The signal arrives asynchronously and ends the program.
	}
}

// notifyOnHangup returns a context that is canceled on SIGHUP, so that a command can release the dead letters it holds
// when an SSH connection drops. A second SIGHUP must not kill the program, because the shell and the kernel each send
// one.
func notifyOnHangup(ctx context.Context) (context.Context, context.CancelFunc) {
	if signal.Ignored(syscall.SIGHUP) { // Under nohup, keep running.
		return context.WithCancel(ctx)
	}
	return signal.NotifyContext(ctx, syscall.SIGHUP)
}
