package leafnode

import (
	"bytes"
	"crypto/sha256"
)

// ackMark names this server in a short acknowledgement subject, which has no token for that. It gives
// each of the five numbers there some leading zeros, which change no value. Two servers with consumers
// of the same names have the same mark by a chance of one in a million.
type ackMark [5]uint8

func newAckMark(identity string) (m ackMark) {
	sum := sha256.Sum256([]byte(identity))
	for i := range m {
		m[i] = sum[i] % 16
	}
	m[0] += uint8(len(markRelayed)) + 1 // so that it is not taken for markRelayed
	return m
}

const zeros = "000000000000000000"

// apply appends the numbers of an acknowledgement subject with the mark.
func (m ackMark) apply(dst, numbers []byte) []byte {
	for _, n := range m {
		end := bytes.IndexByte(numbers, '.') + 1
		if end == 0 {
			end = len(numbers)
		}
		dst, numbers = append(append(dst, zeros[:n]...), numbers[:end]...), numbers[end:]
	}
	return dst
}

// remove undoes apply. It reports false if the numbers have another mark, or none.
func (m ackMark) remove(dst, numbers []byte) (_ []byte, ok bool) {
	for i, n := range m {
		var number []byte
		number, numbers, _ = bytes.Cut(numbers, []byte("."))
		number, ok = bytes.CutPrefix(number, []byte(zeros[:n]))
		if !ok || len(number) == 0 || number[0] == '0' && len(number) > 1 {
			return dst, false
		}
		if i > 0 {
			dst = append(dst, '.')
		}
		dst = append(dst, number...)
	}
	return dst, true
}
