package clients

import (
	"flag"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"
)

var (
	celeryTasks     = flag.Int("celery-tasks", 200, "tasks that TestCeleryCountdown sends; the full size is 50000")
	celeryCountdown = flag.Int("celery-countdown", 2, "their countdown in seconds; the full size is 60")
)

// TestCeleryCountdown checks that the policy {"schedule-header": "eta"} keeps the countdown tasks of
// an unmodified Celery application in the broker. The worker receives none early, its channel
// survives a consumer timeout of 10 s, and each task runs once.
func TestCeleryCountdown(t *testing.T) {
	t.Parallel()
	events := runCeleryDriver(t, 1, "countdown", strconv.Itoa(*celeryTasks), strconv.Itoa(*celeryCountdown))
	summary, err := os.ReadFile(events + ".summary")
	if err != nil {
		t.Fatal(err)
	}
	t.Log(string(summary))
}

// TestCeleryRateLimit checks that one policy limits the rate of each task type across two workers.
func TestCeleryRateLimit(t *testing.T) {
	t.Parallel()
	runCeleryDriver(t, 2, "rate-limit")
}

// TestCeleryTaskControl checks schedules, task control, replays and task events with an old and a recent Celery.
func TestCeleryTaskControl(t *testing.T) {
	t.Parallel()
	requireInstalled(t, "python3-celery", python, "/usr/lib/python3/dist-packages/celery")
	interpreters := map[string]string{"debian": python, "conda-forge": condaPrograms(t, "celery") + "/python"}
	for name, python := range interpreters {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			broker, api := startWithAPI(t)
			w := &worker{t: t, url: broker.URL(), app: "work_tasks", name: "worker", python: python,
				extraEnv: []string{"API_URL=" + api, "EVENTS=" + filepath.Join(t.TempDir(), "events")}}
			t.Cleanup(w.kill)
			w.start()
			script{command: []string{python, "-u", "celery/control_driver.py"}, env: w.env(),
				steps:    []string{"preset", "run-now", "overlap", "cancel-held", "replay", "events"},
				handlers: map[string]func(){"kill-worker": func() { w.kill(); w.start() }}}.run(t)
		})
	}
}

// runCeleryDriver starts a broker and workers, and runs one step of celery/work_driver.py. It
// returns the file in which the workers have recorded their tasks.
func runCeleryDriver(t *testing.T, workers int, step string, arguments ...string) (events string) {
	t.Helper()
	requireInstalled(t, "python3-celery", python, "/usr/lib/python3/dist-packages/celery")
	broker, api := startWithAPI(t)
	events = filepath.Join(t.TempDir(), "events")
	var w *worker
	for i := range workers {
		w = &worker{t: t, url: broker.URL(), app: "work_tasks", name: "worker" + strconv.Itoa(i),
			extraEnv: []string{"API_URL=" + api, "EVENTS=" + events}}
		t.Cleanup(w.kill)
		w.start()
	}
	script{command: append([]string{python, "celery/work_driver.py", step}, arguments...), env: w.env(),
		steps: []string{step}, extraTime: time.Duration(*celeryTasks) * 10 * time.Millisecond}.run(t)
	return events
}
