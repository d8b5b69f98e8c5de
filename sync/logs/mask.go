// Package logs lets a hub read the logs of its edges, if their owners consent. See README.md.
package logs

import (
	"encoding/json"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"petiole/internal/nats/access/secret"
)

// maxLine is the length in bytes at which a line is cut, after it has been masked.
const maxLine = 1 << 10

// Hub identifies a hub, by its certificates or its addresses. It is empty if the hub is unknown.
type Hub []string

// Differs reports whether both hubs are known, and have nothing in common.
func (h Hub) Differs(other Hub) bool {
	return len(h) > 0 && len(other) > 0 && !slices.ContainsFunc(h, func(id string) bool { return slices.Contains(other, id) })
}

// Policy is what an edge's owner lets the hub see.
type Policy struct {
	Hub   Hub // it gets no lines from the time of another hub
	Share bool
	// Strict is set if the owner denies subjects. Any text may name one, so only constant messages,
	// numbers and stacks cross.
	Strict bool
	// Secrets are masked wherever they occur, besides all that looks like a secret.
	Secrets []string
}

// Detail returns as much of a text as the hub may see, which may be nothing.
func (p *Policy) Detail(text string) string {
	if !p.Share || p.Strict {
		return ""
	}
	return newMasker(p.Secrets).mask(text)
}

// Reason returns a constant phrase, with as much of the detail as the hub may see.
func (p *Policy) Reason(phrase, detail string) string {
	if detail := p.Detail(detail); detail != "" {
		return cut(phrase+": "+detail, maxLine)
	}
	return phrase
}

// secretNames are the names of secrets, as in a configuration, a CONNECT or a header.
const secretNames = "pass|passwd|password|pwd|token|secret|jwt|sig|seed|authorization"

// forms match secrets by their form. The group is the secret. They are compiled on first use.
var forms = sync.OnceValue(func() []*regexp.Regexp {
	return []*regexp.Regexp{
		regexp.MustCompile(`(eyJ[\w-]{8,}[\w.-]*)`),   // a JWT, or its beginning
		regexp.MustCompile(`\b(A[Q-Za-f][\w-]{70,})`), // an invitation
		regexp.MustCompile(`(?s)PRIVATE KEY-----(.*)`),
		regexp.MustCompile(`://([^\s"]*)@`),          // a URL's login
		regexp.MustCompile(`://[^\s?"]*\?([^\s"]+)`), // and its query
		regexp.MustCompile(`\b(?:Bearer|Basic) ([\w+/=.-]{8,})`),
		// Quoting varies, so all that follows the name of a secret goes.
		regexp.MustCompile(`(?i)(?:\b|_)(?:` + secretNames + `)[\\"']* *[:=] *(.+)`),
	}
})

// namesSecret reports whether the key of an attribute says that its value is a secret.
func namesSecret(key string) bool {
	return slices.Contains(strings.Split(secretNames, "|"), strings.ToLower(key[strings.LastIndexAny(key, "._")+1:]))
}

// masker holds each known secret in the spellings that a log may have.
type masker []string

func newMasker(secrets []string) masker {
	var m masker
	for _, s := range secrets {
		if s == "" {
			continue
		}
		quoted := strconv.Quote(s)
		inJSON, _ := json.Marshal(s) // a string cannot fail
		m = append(m, s, quoted[1:len(quoted)-1], string(inJSON[1:len(inJSON)-1]), url.QueryEscape(s), url.User(s).String())
	}
	return m.with(nil)
}

// with returns a masker for the secrets of both.
func (m masker) with(other masker) masker {
	all := slices.Concat(m, other)
	slices.Sort(all)
	return slices.Compact(all)
}

// mask hides the secrets in a text. It marks all of them before it replaces any, because they may overlap.
func (m masker) mask(text string) string {
	hidden := make([]bool, len(text))
	hide := func(from, to int) {
		for i := from; i < to; i++ {
			hidden[i] = true
		}
	}
	for _, s := range m {
		for at := 0; ; at++ {
			i := strings.Index(text[at:], s)
			if i < 0 {
				break
			}
			at += i
			if len(s) >= shortSecret || !isAlphanumeric(text, at-1) && !isAlphanumeric(text, at+len(s)) {
				hide(at, at+len(s))
			}
		}
	}
	for _, form := range forms() {
		for _, match := range form.FindAllStringSubmatchIndex(text, -1) {
			hide(match[2], match[3])
		}
	}
	var b strings.Builder
	for i := range len(text) {
		if !hidden[i] {
			b.WriteByte(text[i])
		} else if i == 0 || !hidden[i-1] {
			b.WriteString(secret.Redacted)
		}
	}
	return secret.MaskKeys(b.String())
}

// shortSecret is the length below which a secret is masked only as a whole word. Otherwise the holes
// in ordinary words would spell it.
const shortSecret = 6

func isAlphanumeric(text string, i int) bool {
	if i < 0 || i >= len(text) {
		return false
	}
	c := text[i]
	return '0' <= c && c <= '9' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z'
}

// cut shortens a text to at most n bytes.
func cut(text string, n int) string {
	const mark = "…"
	if len(text) <= n {
		return text
	}
	return strings.ToValidUTF8(text[:n-len(mark)], "") + mark
}
