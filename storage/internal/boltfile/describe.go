package boltfile

import (
	"fmt"
	"strings"

	"petiole/internal/base/lazyregexp"
	"petiole/storage"
)

// pageText extracts the page number from the text of a failed bbolt assertion. Depending on the
// assertion, that is the number found in the page's header or the number that bbolt expected.
var pageText = lazyregexp.New(`^(?:Page expected to be: |page )(\d+)(?:,|: has) `)

// describePanic rewords a panic of bbolt, a runtime panic inside bbolt, or an error of bbolt's
// check, for an operator who does not know the code.
func describePanic(v any) string {
	text := strings.TrimPrefix(fmt.Sprint(v), "panic: ")
	text, assertion := strings.CutPrefix(text, "assertion failed: ")
	fault, runtime := strings.CutPrefix(text, "runtime error: ")
	switch m := pageText().FindStringSubmatch(text); {
	case m != nil && assertion:
		text = "page " + m[1] + " has an invalid header"
	case strings.Contains(text, "invalid memory address"), strings.Contains(text, "unexpected fault address"):
		text = "a page is beyond the end of the file, or cannot be read from the disk"
	case runtime && (strings.Contains(fault, "out of range") || strings.Contains(fault, "overflow")):
		text = "a page has a length that exceeds its size"
	case runtime:
		text = "a page is invalid"
	}
	return storage.StructurePrefix + text
}
