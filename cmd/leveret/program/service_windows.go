package program

import (
	"cmp"
	"context"
	"errors"

	"golang.org/x/sys/windows"
	"golang.org/x/sys/windows/svc"
)

// asService calls serve, as a Windows service if the service manager started the process. A stop
// request or a system shutdown then has the effect of SIGTERM.
func asService(ctx context.Context, serve func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s := &service{stop: cancel, serve: func() error { return serve(ctx) }}
	err := svc.Run("leveret", s)
	if errors.Is(err, windows.ERROR_FAILED_SERVICE_CONTROLLER_CONNECT) { // not started by the service manager
		return serve(ctx)
	}
	return cmp.Or(s.err, err)
}

// service adapts the node to the Windows service manager.
type service struct {
	serve func() error
	stop  func()
	err   error // result of serve
}

// Execute implements svc.Handler. It returns when the node has exited.
func (s *service) Execute(_ []string, orders <-chan svc.ChangeRequest, status chan<- svc.Status) (specific bool,
	code uint32) {
	ended := make(chan error, 1)
	go func() { ended <- s.serve() }() // ends before Execute returns
	status <- svc.Status{State: svc.Running, Accepts: svc.AcceptStop | svc.AcceptShutdown}
	for {
		select {
		case s.err = <-ended:
			if s.err != nil {
				code = 1
			}
			return true, code
		case o := <-orders:
			switch o.Cmd {
			case svc.Interrogate:
				status <- o.CurrentStatus
			case svc.Stop, svc.Shutdown:
				status <- svc.Status{State: svc.StopPending, WaitHint: uint32(shutdownTimeout.Milliseconds())}
				s.stop()
			}
		}
	}
}
