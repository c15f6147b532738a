package seaweed

import (
	"bytes"
	"io"
	"testing"

	"github.com/minio/minio-go/v7"
)

func TestObjectsSurviveRestart(t *testing.T) {
	s := Start(t)
	data := bytes.Repeat([]byte("leveret"), 1<<16)
	_, err := s.Client.PutObject(t.Context(), Bucket, "a/b", bytes.NewReader(data), int64(len(data)),
		minio.PutObjectOptions{})
	if err != nil {
		t.Fatal(err)
	}
	s.Stop()
	if _, err := s.Objects(t.Context(), ""); err == nil {
		t.Error("the stopped server listed its objects")
	}
	if err := s.Restart(); err != nil {
		t.Fatal(err)
	}
	if sizes, err := s.Objects(t.Context(), ""); err != nil || len(sizes) != 1 || sizes["a/b"] != int64(len(data)) {
		t.Errorf("objects after the restart: %v, %v", sizes, err)
	}
	object, err := s.Client.GetObject(t.Context(), Bucket, "a/b", minio.GetObjectOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer object.Close()
	if got, err := io.ReadAll(object); err != nil || !bytes.Equal(got, data) {
		t.Errorf("downloaded %d of %d bytes: %v", len(got), len(data), err)
	}
}
