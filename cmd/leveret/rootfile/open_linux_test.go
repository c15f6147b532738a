package rootfile

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestFollowsOnlyTrustedLinks(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	t.Chdir(dir)
	if err := errors.Join(err, os.Mkdir("dir", 0o700), os.WriteFile("dir/file", nil, 0o600),
		os.Symlink(dir+"/dir", "to-dir"), os.Symlink("file", "dir/to-file"), os.Symlink("loop", "loop")); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		name             string
		flag             int
		trusted, foreign error
	}{
		{dir + "//dir/../dir/file", os.O_RDONLY, nil, nil},
		{"/.", os.O_RDONLY, nil, nil},
		{"dir/to-file", os.O_RDONLY, nil, errForeignLink},
		{"dir/to-file", os.O_WRONLY | os.O_CREATE, nil, errForeignLink},
		{"to-dir/to-file", os.O_RDONLY, nil, errForeignLink},
		{"to-dir/new", os.O_WRONLY | os.O_CREATE, nil, errForeignLink},
		{"to-dir/", os.O_RDONLY, nil, errForeignLink},
		{"loop", os.O_RDONLY, syscall.ELOOP, errForeignLink},
		{"dir/file/below", os.O_RDONLY, syscall.ENOTDIR, syscall.ENOTDIR},
	} {
		for uid, want := range map[int]error{os.Geteuid(): tc.trusted, os.Geteuid() + 1: tc.foreign} {
			file, err := openTrusting(uid, tc.name, tc.flag, 0o600)
			if err == nil {
				err = file.Close()
			}
			if !errors.Is(err, want) {
				t.Errorf("%s, trusting user %d: got %v, want %v", tc.name, uid, err, want)
			}
		}
	}
}
