package reduce

import (
	"bytes"
	"unicode"
	"unicode/utf8"
)

const byteOrderMark = "\ufeff"

// Repair corrects what devices commonly get wrong in JSON. It drops a byte order mark, final NULs and
// outer blanks, reads invalid UTF-8 as Latin-1, and turns an unquoted nan, inf or infinity into null.
// It does not change payload, but the result may share its memory. The result need not be JSON.
func Repair(payload []byte) []byte { return nullNonFinite(tidy(payload)) }

// tidy is the cheap part of [Repair]. If it gives valid JSON, the rest would change nothing.
func tidy(payload []byte) []byte {
	text := toUTF8(bytes.TrimPrefix(payload, []byte(byteOrderMark)))
	text = bytes.TrimRightFunc(text, func(c rune) bool { return c == 0 || unicode.IsSpace(c) })
	return bytes.TrimSpace(text)
}

// toUTF8 reads the bytes that are not UTF-8 as Latin-1, which keeps them apart.
func toUTF8(text []byte) []byte {
	if utf8.Valid(text) {
		return text
	}
	valid := make([]byte, 0, 2*len(text))
	for len(text) > 0 {
		c, size := utf8.DecodeRune(text)
		if size == 1 {
			c = rune(text[0])
		}
		valid, text = utf8.AppendRune(valid, c), text[size:]
	}
	return valid
}

func nullNonFinite(text []byte) []byte {
	var repaired []byte // stands for text[:copied]
	copied := 0
	for at := 0; at < len(text); {
		start := at
		at = tokenEnd(text, start)
		if text[at-1] > '9' && isNonFinite(text[start:at]) { // most tokens do not end with a letter
			repaired, copied = append(append(repaired, text[copied:start]...), null...), at
		}
	}
	if repaired == nil {
		return text
	}
	return append(repaired, text[copied:]...)
}

// tokenEnd returns the end of the string, the word or the single delimiter that begins at i.
func tokenEnd(text []byte, i int) int {
	if text[i] == '"' {
		for i++; i < len(text) && text[i] != '"'; i++ {
			if text[i] == '\\' {
				i++
			}
		}
		return min(i+1, len(text))
	}
	end := i
	for end < len(text) && !isDelimiter[text[end]] {
		end++
	}
	return max(end, i+1)
}

var isDelimiter = [256]bool{'"': true, ',': true, ':': true, '[': true, ']': true, '{': true, '}': true, ' ': true, '\t': true, '\r': true, '\n': true}

func isNonFinite(word []byte) bool {
	if word[0] == '-' || word[0] == '+' {
		word = word[1:]
	}
	return isWord(word, "nan") || isWord(word, "inf") || isWord(word, "infinity")
}

// isWord compares text with an ASCII word, in any case.
func isWord(text []byte, word string) bool {
	return len(text) == len(word) && bytes.EqualFold(text, []byte(word))
}
