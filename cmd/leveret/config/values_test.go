package config

import (
	"reflect"
	"strings"
	"testing"
)

func TestKeysAcceptUnits(t *testing.T) {
	for line := range strings.Lines(`heartbeat 2m 120
		consumer_timeout P1D 86400000
		frame_max 128KB 131072
		max_message_size 1MB 1000000
		management.login_session_timeout 2h 120
		management.http.max_body_size 1MiB 1048576
		log.file.rotation.size 1M 1048576
		auth_cache.cache_ttl 90s 90000
		kafka.initial_rebalance_delay 1s 1000
		kafka.transaction_max_timeout 2h 7200000
		mqtt.max_session_expiry_interval_seconds 7D 604800
		stomp.max_frame_size 1MB 1000000
		default_policies.operator.p.message_ttl 999999d 3153600000000
		default_policies.operator.p.expires PT1S 1000`) {
		words := strings.Fields(line)
		read := func(value string) Options {
			o, err := load(t, words[0]+" = "+value)
			if err != nil {
				t.Error(err)
			}
			o.Settings, o.Files, o.Warnings = nil, nil, nil
			return o
		}
		if !reflect.DeepEqual(read(words[1]), read(words[2])) {
			t.Errorf("%s: %s differs from %s", words[0], words[1], words[2])
		}
	}
}
