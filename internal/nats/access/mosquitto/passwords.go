// Package mosquitto reads mosquitto's password file and access control list.
package mosquitto

import (
	"fmt"
	"iter"
	"strings"

	"petiole/internal/base/saved"
	"petiole/internal/nats/access/secret"
)

// LineError is a fault in one line of a file. It never quotes a password.
type LineError struct {
	Line         int
	What, Remedy string
}

func (e *LineError) Error() string { return fmt.Sprintf("line %d: %s; %s", e.Line, e.What, e.Remedy) }

func zerosIn(line int) *LineError {
	return &LineError{line, "the line " + saved.ZerosCause, saved.ZerosRemedy}
}

var lineEnds = strings.NewReplacer("\r\n", "\n", "\r", "\n")

// Lines yields the trimmed lines with their numbers, without comments and blank lines.
func Lines(file []byte) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		n := 0
		for line := range strings.Lines(lineEnds.Replace(string(saved.Text(file)))) {
			n++
			line = strings.TrimSpace(line)
			if line != "" && line[0] != '#' && !yield(n, line) {
				return
			}
		}
	}
}

// ParsePasswords returns the hashes of a password file by user. It skips the lines that it cannot use.
func ParsePasswords(file []byte) (hashes map[string]string, skipped []*LineError) {
	hashes = map[string]string{}
	defined := map[string]int{}
	for n, line := range Lines(file) {
		if saved.HasZeros([]byte(line)) {
			skipped = append(skipped, zerosIn(n))
			continue
		}
		user, hash, _ := strings.Cut(line, ":")
		user, hash = strings.TrimSpace(user), strings.TrimSpace(hash)
		if user == "" || !secret.IsHash(hash) {
			skipped = append(skipped, &LineError{n, "the line is not USER:HASH with a $6$ or $7$ hash, so it admits no client", "write it with mosquitto_passwd"})
			continue
		}
		if first := defined[user]; first != 0 {
			skipped = append(skipped, &LineError{first, fmt.Sprintf("line %d replaces this password of %q", n, user), "remove one of them"})
		}
		hashes[user], defined[user] = hash, n
	}
	return hashes, skipped
}
