package message

import "unicode/utf8"

// TrimPartialRune removes the incomplete character at the end of UTF-8 text that was cut off. It
// returns binary data unchanged.
func TrimPartialRune(b []byte) []byte {
	for n := len(b) - 1; n >= max(len(b)-utf8.UTFMax+1, 0); n-- {
		if !utf8.FullRune(b[n:]) && utf8.Valid(b[:n]) {
			return b[:n]
		}
	}
	return b
}
