package message

import "testing"

// Each class is large enough for its bodies, exceeds them by at most a quarter, and has a single
// capacity.
func TestSizeClassFits(t *testing.T) {
	sizes := map[int]int{}
	for n := 1; n <= maxPooledSize; n += 1 + n/97 {
		for _, n := range []int{n, n | n>>1} {
			class, size := sizeClass(n)
			if class < 0 || class >= numDoublings*classesPerDoubling {
				t.Fatalf("%d bytes: class %d", n, class)
			}
			if size < n || n >= 1<<minBodyBits && size > n+n/4+1 {
				t.Fatalf("%d bytes get %d", n, size)
			}
			if have, ok := sizes[class]; ok && have != size {
				t.Fatalf("class %d has sizes %d and %d", class, have, size)
			}
			sizes[class] = size
		}
	}
	if class, size := sizeClass(1 << 20); size != 1<<20 {
		t.Errorf("a mebibyte gets %d of class %d", size, class)
	}
	if class, _ := sizeClass(maxPooledSize + 1); class != -1 {
		t.Errorf("class %d beyond the largest", class)
	}
}

// A sync.Pool may drop a body, so the test only requires that some are reused.
func TestBodyIsReusedAfterLastRelease(t *testing.T) {
	var p BodyPool
	reused := 0
	for range 100 {
		b := p.Get(100_000)
		b.Retain()
		b.Release()
		other := p.Get(100_000)
		if other == b {
			t.Fatal("a body that is in use was handed out")
		}
		b.Release()
		if p.Get(100_000) == b {
			reused++
		}
	}
	if reused == 0 {
		t.Error("no body was reused")
	}
}

func TestExtraReleasePanics(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Error("an extra Release did not panic")
		}
	}()
	c := NewBody(nil)
	c.Release()
	c.Release()
}
