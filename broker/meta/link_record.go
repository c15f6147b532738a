package meta

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
)

// LinkRecordComponent is the hidden component of the records of links and policies.
const LinkRecordComponent = "internal-link"

// LinkRecordName returns the name of a parameter's record.
func LinkRecordName(n ParameterName) ParameterName {
	return ParameterName{Component: LinkRecordComponent, VHost: n.VHost, Name: n.Component + "/" + n.Name}
}

// LinkDigest returns the digest by which a record approves a parameter's value. AMQP 1.0 adds a prefix.
func LinkDigest(value []byte) string {
	sum := sha256.Sum256(value)
	var keys map[string]any
	if bytes.Contains(value, []byte("amqp10")) && // saves the decoding for most links
		json.Unmarshal(value, &keys) == nil && (keys["src-protocol"] == "amqp10" || keys["dest-protocol"] == "amqp10") {
		return "amqp10:" + hex.EncodeToString(sum[:])
	}
	return hex.EncodeToString(sum[:])
}
