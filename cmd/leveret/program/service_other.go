//go:build !windows

package program

import "context"

// asService calls serve. Under systemd, signals and notify are sufficient.
func asService(ctx context.Context, serve func(context.Context) error) error { return serve(ctx) }
