package broker

import (
	"encoding/json"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

func TestErrorOfEvent(t *testing.T) {
	const wrapper, frames = "ExceptionWithTraceback()", "Traceback (most recent call last):\n  File \"a.py\"\n    f()\n"
	for _, c := range []struct{ exception, traceback, want string }{
		{"KeyError('a')", frames + "KeyError: 'a'\n", "KeyError('a')"},
		{"None", frames + "celery.exceptions.Retry: Retry in 0s\n", ""},
		{wrapper, frames + "WorkerLostError: signal 9\n", "WorkerLostError: signal 9"},
		{wrapper, frames + "ExceptionWithTraceback: \n\"\"\"\n" + frames + "ValueError: a\nb\n\"\"\"\n", "ValueError: a\nb"},
		{wrapper, frames, wrapper},
		{wrapper, "", wrapper},
	} {
		body, err := json.Marshal(celeryEvent{Type: "task-failed", UUID: "a", Exception: c.exception, Traceback: c.traceback})
		testkit.Check(t, err)
		testkit.Equal(t, string(body), parseEvents(body)[0].Error, c.want)
	}
}
