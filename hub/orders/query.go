package orders

import (
	"bytes"
	"strconv"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/order"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/topic"
	"petiole/storage"
)

// query is the argument of `hub orders`: a number, a subject or topic with wildcards, or any text.
type query struct {
	text    string
	number  uint64 // 0 unless the text is one
	pattern string // the text as a subject; empty if it is none
	encoded []byte // the text as a receipt has it
}

func newQuery(text string) *query {
	q := &query{text: text, pattern: patternOf(text)}
	q.number, _ = strconv.ParseUint(text, 10, 64)
	quoted := order.Encode(text)
	q.encoded = quoted[1 : len(quoted)-1]
	return q
}

// patternOf returns the subject that a user's subject or topic filter stands for, or "".
func patternOf(text string) string {
	isTopic := strings.ContainsAny(text, "/#") && !strings.Contains(text, "//")
	if f, err := topic.ParseFilter(text); isTopic && err == nil {
		return f.Subject
	}
	if subject.Valid(text) {
		return text
	}
	return ""
}

// matches reports whether the query selects an order. text is the beginning of its payload.
func (q *query) matches(number uint64, subj, text string) bool {
	if q.number != 0 { // the planner's own number may be in the text
		return number == q.number || hasNumber(text, q.text)
	}
	return q.matchesSubject(subj) || strings.Contains(text, q.text)
}

func (q *query) matchesSubject(subj string) bool {
	if q.pattern == "" {
		return false
	}
	return strings.Contains(subj, q.pattern) || subject.Matches(q.pattern, subj)
}

// mayMatchReceipt is true for each receipt that matches, and for few others. It decodes nothing.
func (q *query) mayMatchReceipt(m *storage.Message) bool {
	return bytes.Contains(m.Data, q.encoded) || q.matchesSubject(strings.TrimPrefix(m.Subject, plan.ReceiptsPrefix))
}

// hasNumber reports whether text has the digits, and not only within a longer number.
func hasNumber(text, digits string) bool {
	for word := range strings.FieldsFuncSeq(text, func(r rune) bool { return r < '0' || r > '9' }) {
		if word == digits {
			return true
		}
	}
	return false
}
