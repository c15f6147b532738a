package broker

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
)

// A policy reaches its exchanges only after mu is released. A reader of the definitions that comes in between must be
// woken again, or its federation link never starts.
func TestLinksAreSignalledAfterAPolicyIsApplied(t *testing.T) {
	b := newNode(t).Broker
	b.Links.watchTopology.Store(true)
	changed := b.Links.Changed()
	select {
	case <-changed:
	default:
	}
	b.updates.notifyMu.Lock() // delays applyChangedPolicies
	done := make(chan error)
	go func() {
		_, err := b.Policies.Put(t.Context(), meta.Policy{PolicyName: meta.PolicyName{VHost: "/", Name: "p"},
			Definition: json.RawMessage(`{"federation-upstream":"u"}`)})
		done <- err
	}()
	<-changed
	b.updates.notifyMu.Unlock()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	select {
	case <-changed:
	default:
		t.Error("no signal after the policy was applied")
	}
}

// Builds without AMQP 1.0 store the plain hash of a value in its record, and accept no other.
func TestAMQP10ShovelOfAnEarlierBuildHasNoOwner(t *testing.T) {
	b := newNode(t).Broker
	for value, want := range map[string]bool{`{"src-protocol":"amqp10"}`: false, `{"dest-protocol":"amqp10"}`: false,
		`{"src-protocol":[],"src-queue":"amqp10"}`: true} {
		p := meta.Parameter{ParameterName: meta.ParameterName{Component: ComponentShovel, VHost: "/", Name: "s"},
			Value: []byte(value)}
		var before, after bool
		err := b.updates.administer(t.Context(), func() ([]meta.Change, error) {
			changes := b.Links.storeLink(&p, "", nil)
			_, before = b.Links.linkRecord(&p)
			plain := LinkRecord{Digest: fmt.Sprintf("%x", sha256.Sum256(p.Value))}
			changes = append(changes, b.Links.storeLinkRecord(p.ParameterName, plain)...)
			_, after = b.Links.linkRecord(&p)
			return changes, nil
		})
		if err != nil || !before || after != want {
			t.Errorf("%s: active: %t with this record, %t with an earlier one (%v)", value, before, after, err)
		}
	}
}
