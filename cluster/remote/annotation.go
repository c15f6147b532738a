package remote

import (
	"encoding/binary"

	"github.com/leveretmq/leveret/cluster/internal/codec"
	"github.com/leveretmq/leveret/queue"
)

// annotation is a call to queue.Batch.Annotate. All annotations of a batch precede its settlements.
type annotation struct {
	consumerID uint32
	deliveryID uint64
	encoded    []byte
}

// appendAnnotations appends an opAnnotate for each annotation of a batch.
func appendAnnotations(dst []byte, p queue.PeerBatch) []byte {
	p.EachAnnotation(func(c *queue.Consumer, id uint64, encoded []byte) {
		dst = annotation{c.RemoteID(), id, encoded}.append(dst)
	})
	return dst
}

func (a annotation) append(dst []byte) []byte {
	dst = binary.AppendUvarint(append(dst, opAnnotate), uint64(a.consumerID))
	return codec.AppendBytes(binary.AppendUvarint(dst, a.deliveryID), a.encoded)
}

func (p *parser) annotation() annotation {
	return annotation{uint32(p.Uvarint()), p.Uvarint(), p.Bytes()}
}
