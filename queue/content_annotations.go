package queue

import "github.com/leveretmq/leveret/message/convert"

// applyAnnotations merges the annotations that consumers have added, an encoded map or nil, into c.
// It appends the new properties and envelope to buf, and returns the extended buffer. A message whose
// metadata would exceed the size limit stays as it is.
func (c *Content) applyAnnotations(buf, annotations []byte) []byte {
	if annotations != nil && c.Route != nil { // a message that could not be read has no route
		buf, c.Props, c.Native, _ = convert.MergeAnnotations(buf, c.Props, c.Native, annotations)
	}
	return buf
}
