package archive

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

var lostArchive = Location{Store: "cold", ID: strings.Repeat("a", 32)}

// putObject stores the offsets from first to end in lostArchive, in chunks of five. An empty body stores gaps.
func (s *testStream) putObject(t *testing.T, first, end, epoch uint64, body string) (key string) {
	var buf bytes.Buffer
	store, d := stream.NewMemoryStore(), new(descriptor)
	store.Trim(first)
	for offset, from := first, first; offset < end; offset++ {
		r := stream.Record{Offset: offset, Time: 1 + int64(offset), Count: 1, Route: []byte{0, 0}, Body: []byte(body)}
		if body == "" {
			r = (&stream.Batch{Offset: offset, Time: r.Time, Count: 1, Format: stream.FormatGap}).Record(nil)
		}
		if err := store.Append(&r); err != nil {
			t.Fatal(err)
		}
		for store.Commit(offset + 1); from <= offset && (offset%5 == 4 || offset+1 == end); {
			p, err := store.Read(from, new([]byte))
			if err != nil {
				t.Fatal(err)
			}
			d.addChunk(&buf, p)
			from = p.End
		}
	}
	key = objectKey(lostArchive, first, uploadID{epoch, 1 + first})
	s.bucket.objects[key] = buf.Bytes()
	return key
}

// expectAttach runs a job. want is a part of its error, or "done FIRST-END".
func (s *testStream) expectAttach(t *testing.T, from, to, untilEpoch uint64, want string) {
	t.Helper()
	r := AttachRequest{Location: lostArchive, From: from, To: to, UntilEpoch: untilEpoch}
	if _, err := s.node.Attach(1, stream.Name{}, r); err != nil {
		t.Fatal(err)
	}
	synctest.Wait()
	job := s.node.Attachment(t.Context(), 1, stream.Name{}, false)
	if got := fmt.Sprintf("%s %d-%d %s", job.State, job.First, job.End, job.Error); !strings.Contains(got, want) {
		t.Fatalf("got %q, want %q", got, want)
	}
	s.resign()
	s.lead(stream.ArchivePolicy{})
	if status := s.store.Status(); status.Start != job.First || status.End != job.End {
		t.Fatalf("after %+v, the stream has %+v", job, status)
	}
	for next := job.First; next < job.End; {
		p, err := s.store.Read(next, new([]byte))
		if err != nil || p.Offset != next || p.End > job.End {
			t.Fatalf("the read at %d returned the offsets %d to %d (error: %v)", next, p.Offset, p.End, err)
		}
		next = p.End
	}
}

func TestAttachSelectsObjects(t *testing.T) {
	type objects = []struct {
		first, end, epoch uint64
		body              string
	}
	const all = MaxOffset
	gap, copies := objects{{0, 10, 1, "a"}, {20, 30, 1, "a"}}, objects{{0, 20, 1, "a"}, {20, 30, 3, "a"}, {10, 40, 7, "b"}}
	for _, c := range []struct {
		objects         objects
		from, to, epoch uint64
		want            string
	}{
		{objects{{5, 30, 1, "a"}, {5, 12, 2, "a"}, {12, 20, 2, "a"}}, 0, all, all, "done 5-30"},
		{objects{{0, 10, 1, ""}, {0, 20, 2, ""}, {20, 30, 2, "a"}}, 0, all, all, "done 0-30"},
		{gap, 0, all, all, "no object has the offsets 10 to 19; the readable offsets are 0 to 9, 20 to 29"},
		{gap, 22, 27, all, "done 22-28"},
		{gap, 30, all, all, "no message at the selected offsets"},
		{copies, 0, all, all, "pass --until-epoch 6"},
		{copies, 0, all, 6, "done 0-30"},
		{objects{{0, 10, 1, ""}, {0, 10, 2, "aborted"}}, 0, all, all, "different messages at offset 0"},
	} {
		runStream(t, func(t *testing.T, s *testStream) {
			for _, o := range c.objects {
				s.putObject(t, o.first, o.end, o.epoch, o.body)
			}
			s.lead(stream.ArchivePolicy{})
			s.expectAttach(t, c.from, c.to, c.epoch, c.want)
		})
	}
}

func TestAttachNeedsNoAbandonedUpload(t *testing.T) {
	runStream(t, func(t *testing.T, s *testStream) {
		abandoned := s.putObject(t, 0, 20, 1, "a")
		s.putObject(t, 0, 10, 2, "a")
		s.putObject(t, 10, 30, 2, "a")
		s.lead(stream.ArchivePolicy{})
		s.expectAttach(t, 0, MaxOffset, MaxOffset, "done 0-30")
		delete(s.bucket.objects, abandoned)
		s.expectAttach(t, 0, MaxOffset, MaxOffset, "done 0-30")
	})
}

func TestAttachResumesAfterARepair(t *testing.T) {
	runStream(t, func(t *testing.T, s *testStream) {
		for first := uint64(0); first < 400; first += 10 {
			s.putObject(t, first, first+10, 1, "a")
		}
		damaged := s.bucket.objects[s.bucket.keys()[20]]
		damaged[len(damaged)-1] ^= 1
		s.lead(stream.ArchivePolicy{})
		s.expectAttach(t, 0, MaxOffset, MaxOffset, "offset 205; the readable offsets are 0 to 204, 210 to 399")
		if s.expectAttach(t, 100, MaxOffset, MaxOffset, "are 100 to 204"); s.bucket.gets != 41 {
			t.Errorf("two jobs made %d downloads, want one for each object and one more", s.bucket.gets)
		}
		damaged[len(damaged)-1] ^= 1
		if s.expectAttach(t, 100, MaxOffset, MaxOffset, "done 100-400"); len(s.values) != 31 {
			t.Errorf("the stream has %d values, want 30 descriptors and the attachment", len(s.values))
		}
	})
}

func TestPublishDropsStagedDescriptors(t *testing.T) {
	runStream(t, func(t *testing.T, s *testStream) {
		s.putObject(t, 0, 10, 1, "a")
		s.lead(stream.ArchivePolicy{Total: stream.Retention{MaxAge: time.Hour}})
		s.expectAttach(t, 0, MaxOffset, MaxOffset, "retention would immediately remove all")
		staged := len(s.values)
		if s.write(t, 1); staged != 1 || len(s.values) > 0 {
			t.Errorf("the stream had %d values and has %d, want 1 and 0", staged, len(s.values))
		}
	})
}

func TestListSurvivesForeignAndCorruptKeys(t *testing.T) {
	runStream(t, func(t *testing.T, s *testStream) {
		key := s.putObject(t, 3, 10, 1, "a")
		s.putObject(t, 10, 11, 2, "a")
		s.putObject(t, 10, 12, 1, strings.Repeat("a", 2*tailBytes))
		for _, key := range []string{"backups/" + key, "streams/x/1-1-1-a.v1", lostArchive.Prefix() + deletionMarkerName,
			lostArchive.manifestPrefix() + "9-1.json", strings.Replace(key, "/a", "/b", 1)} {
			s.bucket.objects[key] = bytes.Repeat([]byte{0xff}, 100)
		}
		s.bucket.objects[lostArchive.manifestPrefix()+"10-1.json"] = []byte(`{"stream":"s"}`)
		all, err := s.node.List(t.Context(), "cold", nil)
		var got []string
		for _, a := range all {
			got = append(got, fmt.Sprint(a.Objects, a.First, a.End, a.FirstTime, a.LastTime,
				a.Manifest != nil, a.Err != nil))
		}
		if want := []string{"3 3 12 4 12 true false", "1 3 0 0 0 false true"}; err != nil || !slices.Equal(got, want) {
			t.Errorf("got %q (error: %v), want %q", got, err, want)
		}
	})
}

func TestRetentionOfOnlyAttachedMessages(t *testing.T) {
	for name, limit := range map[string]stream.Retention{"age": {MaxAge: time.Hour}, "size": {MaxBytes: new(int64)}} {
		for store, want := range map[string]uint64{"": 10, "cold": 0} {
			runStream(t, func(t *testing.T, s *testStream) {
				s.putObject(t, 0, 10, 1, "a")
				s.lead(stream.ArchivePolicy{Archive: store})
				s.expectAttach(t, 0, MaxOffset, MaxOffset, "done 0-10")
				s.archive.Configure(stream.ArchivePolicy{Total: limit})
				synctest.Wait()
				start := s.store.Status().Start
				if time.Sleep(2 * policyGrace); start != want || s.store.Status().Start != 10 {
					t.Errorf("%s limit after the policy %q: the stream started at %d and then at %d, want %d and 10",
						name, store, start, s.store.Status().Start, want)
				}
			})
		}
	}
}

func TestAttachRefusesAKafkaBatchWithoutAHeader(t *testing.T) {
	runStream(t, func(t *testing.T, s *testStream) {
		r := (&stream.Batch{Count: 1, Entries: 1, Format: stream.FormatKafka}).Record(nil)
		data := append(stream.AppendBatchPrefix(nil, uint32(r.Size()), 1), r.Route...)
		data = append(binary.LittleEndian.AppendUint32(data, uint32(len(r.Props))), r.Props...)
		var buf bytes.Buffer
		new(descriptor).addChunk(&buf, stream.Page{End: 1, Data: data})
		s.bucket.objects[objectKey(lostArchive, 0, uploadID{1, 1})] = buf.Bytes()
		s.lead(stream.ArchivePolicy{})
		s.expectAttach(t, 0, MaxOffset, MaxOffset, "at stream offset 0")
	})
}

// A checksum for each header in a message would take hours for one of 16 MB.
func TestListStopsAtAHeaderInAMessage(t *testing.T) {
	runStream(t, func(t *testing.T, s *testStream) {
		var inner bytes.Buffer
		new(descriptor).addChunk(&inner, stream.Page{End: 9, Data: []byte{0}})
		header := make([]byte, chunkHeaderSize)
		header[4] = byte(inner.Len())
		s.putObject(t, 0, 1, 1, strings.Repeat("a", tailBytes)+string(header)+inner.String())
		all, err := s.node.List(t.Context(), "cold", func(stream.Page) *Sample { return nil })
		if err != nil || all[0].End != 1 {
			t.Errorf("got %+v (error: %v), want the end 1", all[0], err)
		}
	})
}
