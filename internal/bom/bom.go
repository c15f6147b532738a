// Package bom removes the byte order mark that PowerShell and some editors put at the start of a UTF-8 text.
package bom

// Trim returns text without a leading byte order mark, which parsers would take for part of the first line.
func Trim[T ~string | ~[]byte](text T) T {
	const mark = "\ufeff"
	if len(text) >= len(mark) && string(text[:len(mark)]) == mark {
		return text[len(mark):]
	}
	return text
}
