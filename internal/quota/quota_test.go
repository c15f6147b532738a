package quota

import (
	"strconv"
	"strings"
	"testing"
)

const testLimit = 9 << 20

func newLedger() *Ledger {
	l := &Ledger{}
	l.SetWatermark(testLimit * kinds[Producers].divisor)
	return l
}

// fill grows a virtual host until it is refused, and returns its size.
func fill(l *Ledger, vhost string) int64 {
	for l.Admits(Producers, vhost, 64) {
		l.Add(Producers, vhost, 64)
	}
	return l.Used(Producers, vhost)
}

func TestEveryVHostIsAdmittedAndTheSumStaysBounded(t *testing.T) {
	l := newLedger()
	if got := fill(l, "first"); got != 8<<20 {
		t.Fatalf("a single virtual host got %d bytes", got)
	}
	if err := l.Check(Producers, "first", 64); err == nil || !strings.Contains(err.Error(), "of the memory watermark") {
		t.Fatalf("the refusal is %v", err)
	}
	for i := range 1000 {
		if fill(l, strconv.Itoa(i)) < testLimit/10000 {
			t.Fatalf("virtual host %d is locked out", i)
		}
	}
	if u := l.Usages()[Producers]; u.Used > 2*testLimit || u.Largest != "first" {
		t.Fatalf("%+v", u)
	}
}

func TestTheLargestVHostGivesWay(t *testing.T) {
	l := newLedger()
	fill(l, "idle")
	for range 10000 {
		l.Add(Producers, "busy", 1024)
		for _, vhost := range []string{"busy", "idle"} {
			l.Add(Producers, vhost, -l.Excess(Producers, vhost))
		}
	}
	idle, busy := l.Used(Producers, "idle"), l.Used(Producers, "busy")
	if idle+busy > testLimit || min(idle, busy) < testLimit*45/100 {
		t.Fatalf("the shares are %d and %d of %d", idle, busy, testLimit)
	}
	l.Add(Producers, "idle", -idle)
	if n := len(l.totals[Producers].byVHost); n != 1 {
		t.Fatalf("%d virtual hosts are remembered", n)
	}
}

func TestNoWatermarkMeansNoLimit(t *testing.T) {
	for _, l := range []*Ledger{nil, {}} {
		l.Add(Producers, "/", 1<<40)
		if l.Check(Producers, "/", 1) != nil || l.Excess(Producers, "/") != 0 {
			t.Fatal("there is a limit")
		}
	}
}
