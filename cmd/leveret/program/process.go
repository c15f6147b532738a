package program

import (
	"context"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/leveretmq/leveret/server"
)

// Process is what one run of the command gets from its surroundings. Its network is that of the
// context; see package hostnet.
type Process struct {
	Environ        []string
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	// Simulate is set if a test runs several nodes in one operating system process. It adjusts the
	// options of each broker start. The node then leaves signals and the garbage collector alone.
	Simulate func(*server.Options)
}

// Run runs a command line without the program's name, and returns the exit code. Cancelling ctx has
// the effect of SIGTERM on a node.
func (p Process) Run(ctx context.Context, args []string) int {
	root := p.rootCommand()
	root.SetArgs(args)
	root.SetIn(p.Stdin)
	root.SetErr(p.Stderr)
	if p.Stdout != os.Stdout { // cobra would also print its warnings there, instead of to standard error
		root.SetOut(p.Stdout)
	}
	if err := root.ExecuteContext(ctx); err != nil {
		return p.printError(err)
	}
	return 0
}

// watchSignals returns a context that ends at SIGTERM or SIGINT, and a channel for SIGHUP.
func (p Process) watchSignals(ctx context.Context) (_ context.Context, hangup chan os.Signal, cancel func()) {
	hangup = make(chan os.Signal, 1)
	if p.Simulate != nil {
		ctx, cancel = context.WithCancel(ctx)
	} else {
		ctx, cancel = signal.NotifyContext(ctx, syscall.SIGTERM, syscall.SIGINT)
		signal.Notify(hangup, syscall.SIGHUP)
	}
	return ctx, hangup, cancel
}
