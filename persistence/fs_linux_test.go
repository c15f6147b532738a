package persistence

import (
	"errors"
	"os"
	"syscall"
	"testing"
)

func TestAvailableBytes(t *testing.T) {
	for _, tt := range []struct {
		name string
		s    syscall.Statfs_t
		want int64
	}{
		{"ext4", syscall.Statfs_t{Bavail: 1000, Bsize: 4096, Frsize: 4096}, 4_096_000},
		{"FUSE with large reads", syscall.Statfs_t{Bavail: 1000, Bsize: 1 << 20, Frsize: 4096}, 4_096_000},
		{"no fragment size", syscall.Statfs_t{Bavail: 1000, Bsize: 1024}, 1_024_000},
		{"more than 32 bits", syscall.Statfs_t{Bavail: 1 << 31, Bsize: 4096, Frsize: 4096}, 1 << 43},
	} {
		if got := availableBytes(&tt.s); got != tt.want {
			t.Errorf("%s: %d bytes, want %d", tt.name, got, tt.want)
		}
	}
}

func TestOnlyRefusedDirectReadsUseTheCache(t *testing.T) {
	for got, want := range map[error]error{
		nil: nil, syscall.EINVAL: nil, syscall.EOPNOTSUPP: nil,
		syscall.EIO: syscall.EIO, syscall.ENODATA: syscall.EIO, syscall.EILSEQ: syscall.EIO,
		syscall.ETIMEDOUT: syscall.ETIMEDOUT, syscall.ENOMEM: syscall.ENOMEM,
	} {
		if err := directReadError(got); !errors.Is(err, want) || errors.Is(err, syscall.EIO) != (want == syscall.EIO) {
			t.Errorf("%v: got %v, want %v", got, err, want)
		}
	}
}

// Like some shared folders, procfs has no fsync for a directory.
func TestSyncDirWithoutDirectoryFsync(t *testing.T) {
	d, err := os.Open("/proc/self")
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	if err := d.Sync(); !errors.Is(err, syscall.EINVAL) {
		t.Fatalf("fsync returns %v", err)
	}
	if err := OS(d.Name()).SyncDir("."); err != nil {
		t.Error(err)
	}
}

func TestCopyOnWriteFileSystems(t *testing.T) {
	const btrfs, zfs, bcachefs, ext4, xfs = 0x9123683e, 0x2fc12fc1, 0xca451a4e, 0xef53, 0x58465342
	for magic, want := range map[uint32]bool{btrfs: true, zfs: true, bcachefs: true, ext4: false, xfs: false} {
		if got := copiesOnWrite(magic); got != want {
			t.Errorf("type %#x: %v", magic, got)
		}
	}
}
