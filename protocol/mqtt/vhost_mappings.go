package mqtt

import (
	"bytes"
	"encoding/json"
	"sync"
)

// vhostMappings caches the global parameters that assign virtual hosts to clients. They may have an entry for every
// device, which is too much to parse at each CONNECT. The zero value is ready to use.
type vhostMappings struct {
	mu     sync.Mutex // guards byName
	byName map[string]vhostMapping
}

type vhostMapping struct {
	value  json.RawMessage
	vhosts map[string]string
}

// lookUp returns the entry for key in the current value of a parameter, or "" if there is none.
func (all *vhostMappings) lookUp(parameter string, value json.RawMessage, key string) string {
	all.mu.Lock()
	defer all.mu.Unlock()
	m := all.byName[parameter]
	if !bytes.Equal(m.value, value) {
		m = vhostMapping{value: value}
		_ = json.Unmarshal(value, &m.vhosts) // skips the entries that are not strings
		if all.byName == nil {
			all.byName = map[string]vhostMapping{}
		}
		all.byName[parameter] = m
	}
	return m.vhosts[key]
}
