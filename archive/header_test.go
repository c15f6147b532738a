package archive

import "testing"

func TestHeaderKnowsItsUploads(t *testing.T) {
	var h header
	var begun []uploadID
	for range 3 * maxRecordedEpochs {
		h.beginEpoch(int64(h.Epoch) + 10)
		snapshot := h
		begun = append(begun, h.beginUpload("cold"), h.beginUpload("cold"))
		last := begun[len(begun)-1]
		for _, u := range begun {
			if parsed, ok := uploadOf(objectKey(Location{ID: "id"}, 7, u)); !ok || parsed != u || !h.hasBegun(u) {
				t.Fatalf("the upload %v is parsed as %v, or unknown to %v", u, parsed, h.Uploads)
			}
		}
		for _, other := range []uploadID{{last.Epoch, 3}, {last.Epoch - 1, 1}, {last.Epoch + 1, 1}} {
			if h.hasBegun(other) {
				t.Fatalf("%v counts as one of the uploads %v", other, h.Uploads)
			}
		}
		if snapshot.hasBegun(last) || len(h.Uploads) > maxRecordedEpochs || len(h.Stores) != 1 {
			t.Fatalf("the header has changed from %+v to %+v", snapshot, h)
		}
	}
}
