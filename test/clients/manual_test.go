package clients

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness/terminal"
)

const (
	startNode = "leveret server --detached"
	// queueRows prints the values of the columns that follow it.
	queueRows = "leveret ctl --silent list_queues "
)

// TestTutorialPage follows the tutorial. It then crashes the node of the running worker, which must reconnect.
func TestTutorialPage(t *testing.T) {
	t.Parallel()
	requireInstalled(t, "python3-pika", "/usr/lib/python3/dist-packages/pika")
	term := terminal.Open(t, "../../docs/start/tutorial.md")
	term.FollowUpTo("list_failures")
	term.Await("leveret queues list_tasks invoices.history | grep -q order-3")
	term.FollowUpTo("find_task")
	term.Await("leveret queues list_tasks invoices.history --result acked | grep -q order-3")
	term.FollowUpTo("kill %python3")
	term.Type("leveret queues replay invoices.history --result failed", "...\nReplayed: 0.\nSkipped: 1 (1 succeeded)...")
	term.FollowUpTo("explain")
	term.Await("leveret queues --data-dir node2 explain invoices | grep -q under_replicated")
	term.FollowUpTo("doctor")
	term.Await("leveret doctor --data-dir node1")
	term.FollowUpTo("node3.pid")
	term.Type("node=$(cat node2.pid); kill -9 $node; wait $node || true; python3 shop.py 7", "...\nreconnecting\n...\norder 7 invoiced\n...")
	term.Type("echo invoices/*", "invoices/1.txt invoices/2.txt invoices/3.txt invoices/4.txt invoices/5.txt invoices/6.txt invoices/7.txt")
	term.Type("leveret server --config node2.conf --detached", "")
	term.Follow()
}

// TestGracefulShutdownPage follows the page, and checks what it says about SIGKILL and the delivery limit.
//
//tier:full
func TestGracefulShutdownPage(t *testing.T) {
	t.Parallel()
	requireInstalled(t, "python3-pika", "/usr/lib/python3/dist-packages/pika")
	term := terminal.Open(t, "../../docs/guides/graceful-shutdown.md")
	term.Type(startNode, "")
	term.Follow()

	term.Type(`leveret ctl set_policy limit '^reports$' '{"delivery-limit": 1, "delayed-retry-min": 3600000}'`, "")
	term.Type("python3 worker.py &", "started February, redelivered: False")
	term.Type("kill -KILL $!; wait $! || true", "")
	term.Type("leveret admin publish routing_key=reports payload=March", "")
	term.Type("sed s/prefetch_count=1/prefetch_count=2/ worker.py >greedy.py; python3 greedy.py &", "started February, redelivered: True")
	term.Type("kill -KILL $!; wait $! || true", "")
	// February has exceeded the limit. March was only prefetched, and has used up its retry.
	term.Type("python3 worker.py &", "started March, redelivered: True")
	term.Type("kill -KILL $!; wait $! || true", "")
	term.Await(queueRows + "messages | grep -qx 0")
	term.Type(queueRows+"messages_removed", `[{"delivery_limit",[{"dropped",2},{"forwarded",0}]}]`)
}

// TestCeleryWarmShutdown checks the page on graceful shutdown with the Celery releases before and after it began to
// send heartbeats during a warm shutdown.
//
//tier:full
func TestCeleryWarmShutdown(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		release   string
		heartbeat int
		left      string // 1 is the prefetched task; 2 includes the finished one
	}{
		{"celery", 1, "1"},
		{"celery-5.5", 1, "2"},
		{"celery-5.5", 0, "1"},
	} {
		t.Run(fmt.Sprintf("%s, heartbeat %d", c.release, c.heartbeat), func(t *testing.T) {
			t.Parallel()
			term := terminal.Open(t, "../../docs/guides/graceful-shutdown.md", condaPrograms(t, c.release))
			term.Type(startNode, "")
			term.Type(fmt.Sprintf("export PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=%q HEARTBEAT=%d", absolute(t, "celery"), c.heartbeat), "")
			term.Type("python3 -c 'from slow_tasks import report; report.delay(1); report.delay(2)'", "")
			term.Type("celery -A slow_tasks worker --concurrency 1 --without-mingle --without-gossip &>worker.log &", "")
			term.Await("test -e events")
			term.Type("kill -TERM $!; wait $! || true; cat events", "started 1\nfinished 1")
			term.Await(queueRows + "name messages_unacknowledged | grep -qP '^celery\\t0$'")
			term.Type(queueRows+"name messages | grep -P '^celery\\t'", "celery "+c.left)
		})
	}
}

// TestOutboxPage follows the page, and then kills a relay between a confirm and its commit.
//
//tier:full
func TestOutboxPage(t *testing.T) {
	t.Parallel()
	requireInstalled(t, "python3-psycopg2", "/usr/lib/python3/dist-packages/psycopg2")
	servers, _ := filepath.Glob("/usr/lib/postgresql/*/bin") // the pattern is valid
	if servers == nil {
		t.Fatal("PostgreSQL is missing: install the package postgresql (test/setup.sh installs it)")
	}
	// PostgreSQL refuses to run as root, and no other user can enter t.TempDir.
	dir, err := os.MkdirTemp("", "outbox-")
	testkit.Check(t, err)
	t.Cleanup(func() { testkit.Check(t, os.RemoveAll(dir)) })
	term := terminal.Open(t, "../../docs/guides/outbox.md", servers[0])
	term.Type(fmt.Sprintf(`export PGDATA=%q PGHOST=127.0.0.1 PGUSER=shop PGDATABASE=postgres
		chown nobody "$PGDATA"
		setpriv --reuid=nobody --regid=nogroup --clear-groups sh -ec 'cd "$PGDATA"
			initdb --no-sync --auth=trust --username=shop
			pg_ctl start --log=log -o "-c unix_socket_directories= -c dynamic_shared_memory_type=sysv"'
		sql() { psql --quiet --no-align --tuples-only --command "$1"; }
		enqueue() { sql "INSERT INTO outbox (queue, body) VALUES ('shipments', '$1')"; }
		take() { leveret admin get queue=shipments ackmode=ack_requeue_false count=9 -f raw_json | grep -o 'ship order [0-9]'; }
		`+startNode, dir), "")
	term.Follow()
	term.Type("relay=$!; take", "ship order 1")

	// The trigger stops the relay at its DELETE of one row, for as long as the table gate has a row.
	term.Type(`psql --quiet -v ON_ERROR_STOP=1 <<'END'
		CREATE TABLE gate AS SELECT true AS closed;
		CREATE FUNCTION wait_at_gate() RETURNS trigger LANGUAGE plpgsql AS $$
		BEGIN
			WHILE EXISTS (SELECT FROM gate) LOOP PERFORM pg_sleep(0.05); END LOOP;
			RETURN OLD;
		END $$;
		CREATE TRIGGER stall BEFORE DELETE ON outbox FOR EACH ROW WHEN (OLD.body = 'ship order 3')
			EXECUTE FUNCTION wait_at_gate();`+"\nEND\nenqueue 'ship order 3'", "")
	term.Await(`sql "SELECT wait_event FROM pg_stat_activity" | grep -q PgSleep`)
	term.Type("take", "ship order 3")

	// A second relay skips the locked row, and publishes it again after the first relay's crash.
	term.Type("enqueue 'ship order 4'; python3 relay.py &", "relayed: 1")
	term.Type("kill -KILL $relay; wait $relay || true", "")
	term.Type("sql 'SELECT body FROM outbox'; take", "ship order 3\nship order 4")
	term.Type("sql 'DELETE FROM gate'", "relayed: 1")
	term.Type("sql 'SELECT count(*) FROM outbox'; "+queueRows+"messages messages_removed",
		"0\n"+`0 [{"duplicate",[{"dropped",1},{"forwarded",0}]}]`)

	// A row that the broker refuses stays in the table.
	term.Type("leveret ctl delete_queue shipments; enqueue 'ship order 5'; wait $! || true", "...\n...UnroutableError...")
	term.Type("sql 'SELECT body FROM outbox'", "ship order 5")
}

// TestTracingPage follows the page with OpenTelemetry, and sends a trace context along each path that the page names.
//
//tier:full
func TestTracingPage(t *testing.T) {
	t.Parallel()
	term := terminal.Open(t, "../../docs/guides/tracing.md", condaPrograms(t, "opentelemetry"))
	term.Type(startNode+" --enable kafka,mqtt,stomp,shovel", "")
	term.Follow()
	term.Type(fmt.Sprintf("%s %q", python, absolute(t, "pika/trace_context.py")), `ok exchange
		ok retry
		ok dead letter
		ok redrive
		ok replay
		ok shovel
		ok AMQP 1.0
		ok STOMP
		ok MQTT
		ok Kafka
		ok search`)
}

// condaPrograms returns the directory with the programs of an environment of test/conda.sh.
func condaPrograms(t *testing.T, environment string) string {
	t.Helper()
	dir, err := exec.Command("../conda.sh", environment).Output()
	if err != nil {
		t.Fatalf("test/conda.sh: %v; run test/setup.sh first", err)
	}
	return strings.TrimSpace(string(dir))
}

func absolute(t *testing.T, path string) string {
	t.Helper()
	path, err := filepath.Abs(path)
	testkit.Check(t, err)
	return path
}
