package archive

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"slices"
	"strings"
)

// maxRecordedEpochs bounds header.Uploads.
const maxRecordedEpochs = 32

// header identifies the archive of a stream, its latest leadership, and the uploads that it has begun.
// Its slices and maps are never overwritten, so a copy is a snapshot.
type header struct {
	// ID is random, because queue IDs repeat after a reset, and cluster IDs are copied with definitions.
	// It changes when the stream leaves its prefix to a copy; see takeOver.
	ID     string   `json:"id"`
	Epoch  uint64   `json:"epoch"`
	Stores []string `json:"stores,omitempty"` // all that may have objects of the stream
	// Uploads has the last upload of each of the latest epochs that have begun one, oldest first.
	Uploads []uploadID `json:"uploads,omitempty"`
	// Resumed is the last Metadata.Resumed that the stream has acted on.
	Resumed Resumption `json:"resumed,omitempty"`
	// PolicyRemoved is since when the stream has objects but no policy key archive, in Unix milliseconds, or 0.
	PolicyRemoved int64 `json:"policy_removed,omitempty"`
	// HadPolicy is set once the key archive has applied to attached objects. Unlike uploads, they do not prove that.
	HadPolicy bool `json:"had_policy,omitempty"`
	// ExportRemoved is since when the stream has an export but no policy key export, in Unix milliseconds, or 0.
	ExportRemoved int64 `json:"export_removed,omitempty"`
	// Manifests has, for each store, a digest of the last manifest there.
	Manifests map[string]string `json:"manifests,omitempty"`
}

// hasLeft reports whether an object is below a former prefix of the stream, which no sweep lists.
func (h *header) hasLeft(d *descriptor) bool {
	return !strings.HasPrefix(d.Key, Location{ID: h.ID}.Prefix())
}

// uploadID identifies one attempt to upload an object, and is a part of the object's key.
type uploadID struct {
	Epoch  uint64 `json:"epoch"`
	Number uint64 `json:"number"` // counts from 1 in each epoch
}

func (u uploadID) compare(v uploadID) int {
	return cmp.Or(cmp.Compare(u.Epoch, v.Epoch), cmp.Compare(u.Number, v.Number))
}

// beginEpoch makes h the header of a new leadership. The epoch is at least the time, so two copies of a
// stream choose different epochs.
func (h *header) beginEpoch(nowMillis int64) { h.Epoch = max(h.Epoch+1, uint64(max(nowMillis, 0))) }

// beginUpload records an upload of the current epoch to a store.
func (h *header) beginUpload(store string) uploadID {
	if !slices.Contains(h.Stores, store) {
		h.Stores = append(slices.Clip(h.Stores), store)
	}
	u, earlier := uploadID{Epoch: h.Epoch, Number: 1}, h.Uploads
	if n := len(earlier); n > 0 && earlier[n-1].Epoch == h.Epoch {
		u.Number, earlier = earlier[n-1].Number+1, earlier[:n-1]
	}
	h.Uploads = append(slices.Clip(earlier[max(len(earlier)+1-maxRecordedEpochs, 0):]), u)
	return u
}

// hasBegun reports whether this stream has begun the upload u. If not, a copy of the stream has, or a
// later leader. An upload from before the recorded epochs counts as the stream's own.
func (h *header) hasBegun(u uploadID) bool {
	if len(h.Uploads) == maxRecordedEpochs && u.Epoch < h.Uploads[0].Epoch {
		return true
	}
	return slices.ContainsFunc(h.Uploads, func(last uploadID) bool {
		return last.Epoch == u.Epoch && u.Number <= last.Number
	})
}

func randomHex(bytes int) string {
	b := make([]byte, bytes)
	_, _ = rand.Read(b) // never fails
	return hex.EncodeToString(b)
}
