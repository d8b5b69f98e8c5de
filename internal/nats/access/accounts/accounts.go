// Package accounts describes what accounts export and import, and checks that imports and exports
// fit together.
//
// Messages on an exported stream reach the subscribers of the accounts that import it. Requests to
// an imported service reach the subscribers of the exporting account, and the responses go back. So
// a stream flows from the exporter to the importer, and a service the other way.
package accounts

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/base/subject/transform"
)

// Account is an account with its exports and imports.
type Account struct {
	Name    string
	Exports []Export
	Imports []Import
}

// Export lets other accounts import a subject.
type Export struct {
	Subject string
	Service bool
	// Accounts lists the accounts that may import the subject. If the list is empty, all accounts
	// may.
	Accounts []string
	// Position is the 1-based index of the subject token that must equal the importing account's
	// name. 0 means that no token has to.
	Position int
	// Private means that an importing account needs an activation token. If Position is set,
	// Position decides instead.
	Private bool

	// Answers, Threshold and the following fields apply only to exported services, not to streams.
	Answers   ResponseType
	Threshold time.Duration // how long to wait for a response; 0 means DefaultThreshold
	Latency   Latency
	// AllowTrace lets the message trace of a request continue in the exporting account. For an
	// exported stream, the importing account decides that, with Import.AllowTrace.
	AllowTrace bool
}

// Latency makes the server publish a service's response times on Subject, in the exporting account.
// An empty Subject turns that off.
type Latency struct {
	Subject string
	// Sampling is the percentage of requests that are measured. Requests with tracing headers are
	// always measured.
	Sampling int
}

// ResponseType says how many messages a service sends in response to one request.
type ResponseType int

// The response types. Stream and Chunked end with an empty message.
const (
	Single ResponseType = iota
	Stream
	Chunked
)

// DefaultThreshold is the default of Export.Threshold.
const DefaultThreshold = 2 * time.Minute

// Import gives an account access to a stream or service of another account.
type Import struct {
	Service bool
	Account string // the exporting account
	Subject string // the subject in the exporting account
	// To is the subject in the importing account; empty means the same as Subject. A "*" in To
	// stands for the next wildcard of Subject, and $1, $2, ... stand for its first, second, ...
	// wildcard.
	To    string
	Share bool // services only: the exporting account learns the requester's details
	// AllowTrace lets the trace of a stream's message continue in the importing account.
	AllowTrace bool
	// Activated is set if the import has a currently valid activation token from the exporting
	// account.
	Activated bool
}

// A Route maps subjects of one account to subjects of another.
type Route struct {
	From, Into string // account names
	Source     string // the subjects in From that take this route; may have wildcards
	to         string // the subject in the account Into; used as it is if the route has no subject transform
	transform  *transform.Transform
}

// AppendTo appends to dst the subject that subj has in the other account.
func (r *Route) AppendTo(dst []byte, subj string) []byte {
	if r.transform == nil {
		return append(dst, r.to...)
	}
	return r.transform.AppendTo(dst, subj)
}

// Image is [transform.Transform.Image] for the route.
func (r *Route) Image(pattern string) string {
	if r.transform == nil {
		return r.to
	}
	return r.transform.Image(pattern)
}

// Target returns the subjects that the route leads to in the other account. It may have wildcards.
func (r *Route) Target() string { return r.to }

// Errors of [Import.Route].
var (
	ErrSubject    = errors.New("is not a valid subject")
	ErrFunction   = errors.New("the exporting account's subject may have wildcards, but no mapping functions or references")
	ErrReferences = errors.New("does not refer to each wildcard * of the subject once")
	ErrTail       = errors.New("ends in > if the subject does, and only then")
)

// Route returns the route of the import. account is the importing account.
func (im *Import) Route(account string) (*Route, error) {
	local := im.To
	if local == "" {
		local = im.Subject
	}
	refs, plain := references(local)
	if im.computed() {
		return nil, ErrFunction
	}
	if !subject.Valid(im.Subject) || !subject.Valid(plain) {
		return nil, ErrSubject
	}
	r := &Route{From: im.Account, Into: account, Source: im.Subject, to: plain}
	if im.Service {
		r = &Route{From: account, Into: im.Account, Source: plain, to: im.Subject}
		if !subject.HasWildcard(im.Subject) && plain == local {
			return r, nil // no transform is needed: all requests go to one subject of the exporter
		}
	}
	if !subject.HasWildcard(im.Subject) && !subject.HasWildcard(plain) {
		return r, nil
	}
	if strings.HasSuffix("."+im.Subject, ".>") != strings.HasSuffix("."+plain, ".>") {
		return nil, ErrTail
	}
	remote := strings.Split(im.Subject, ".")
	stars := 0
	for _, tok := range remote {
		if tok == "*" {
			stars++
		}
	}
	sorted := slices.Sorted(slices.Values(refs))
	if len(refs) != stars || !slices.Equal(sorted, upTo(stars)) {
		return nil, ErrReferences
	}
	source, destination := im.Subject, transform.Tokenize(local)
	if im.Service { // requests flow from the importer to the exporter, so invert the mapping of the wildcards
		n := 0
		for i, tok := range remote {
			if tok == "*" {
				n++
				remote[i] = "$" + strconv.Itoa(slices.Index(refs, n)+1)
			}
		}
		source, destination = plain, strings.Join(remote, ".")
	}
	t, err := transform.New(source, destination)
	if err != nil {
		return nil, err
	}
	r.transform = t
	return r, nil
}

// computed reports whether the import's Subject has a token that a subject transform would replace,
// such as {{...}} or $1. Such an import is unsafe: its requests would arrive on a different subject
// from the one that was checked against the export.
func (im *Import) computed() bool {
	transformed := im.Service && subject.HasWildcard(im.Subject)
	for tok := range strings.SplitSeq(im.Subject, ".") {
		number, dollar := strings.CutPrefix(tok, "$")
		_, err := strconv.Atoi(number)
		if strings.HasPrefix(tok, "{{") && strings.HasSuffix(tok, "}}") || transformed && dollar && err == nil {
			return true
		}
	}
	return false
}

func upTo(n int) []int {
	list := make([]int, n)
	for i := range list {
		list[i] = i + 1
	}
	return list
}

// references returns the wildcard numbers that the tokens of pattern refer to ($2 refers to
// wildcard 2), and the pattern with "*" in place of those tokens. A plain "*" refers to the next
// wildcard in order.
func references(pattern string) (refs []int, plain string) {
	tokens := strings.Split(pattern, ".")
	next := 0
	for i, tok := range tokens {
		n := 0
		if tok == "*" {
			next++
			n = next
		} else if number, ok := strings.CutPrefix(tok, "$"); ok {
			n, _ = strconv.Atoi(number)
		} else if number, ok := strings.CutPrefix(strings.ToLower(strings.ReplaceAll(tok, " ", "")), "{{wildcard("); ok {
			n, _ = strconv.Atoi(strings.TrimSuffix(number, ")}}"))
		}
		if n > 0 {
			refs, tokens[i] = append(refs, n), "*"
		}
	}
	return refs, strings.Join(tokens, ".")
}

// Error describes an invalid import.
type Error struct {
	Account, Import int // indexes into the list of accounts and that account's imports
	What, Remedy    string
}

func (e *Error) Error() string { return e.What }

// Check validates the imports of all accounts together and returns the invalid ones.
func Check(list []Account) (wrong []*Error) {
	offers := make(map[string]*ExportIndex, len(list))
	for i := range list {
		offers[list[i].Name] = list[i].ExportIndex()
	}
	var edges []*edge
	for i := range list {
		a := &list[i]
		had := make(map[Import]bool, len(a.Imports))
		for j := range a.Imports {
			im := &a.Imports[j]
			fail := func(remedy, format string, args ...any) {
				wrong = append(wrong, &Error{i, j, fmt.Sprintf(format, args...), remedy})
			}
			r, err := im.Route(a.Name)
			from := offers[im.Account]
			once := *im
			once.Share, once.AllowTrace = false, false
			if im.Service { // Two service imports are duplicates if exporter and local subject match: that account would get each request twice.
				once = Import{Service: true, Account: im.Account, To: cmp.Or(im.To, im.Subject)}
			}
			switch {
			case from == nil:
				fail("name one of `accounts`", "there is no account %q", im.Account)
			case err != nil:
				fail("", "%q for %q: %v", im.To, im.Subject, err)
			case from.Grants(im, a.Name) == nil:
				fail(fmt.Sprintf("add it to the exports of %s, and %s to its accounts if it has some", im.Account, a.Name),
					"account %q does not export %s %q to %q", im.Account, im.kind(), im.Subject, a.Name)
			case had[once] && im.Service:
				fail("give one of them another subject with `to`", "requests on %q go to two services of account %q", once.To, im.Account)
			case had[once]:
				fail("keep one of them", "%s %q of account %q is imported twice", im.kind(), im.Subject, im.Account)
			default:
				had[once] = true
				edges = append(edges, &edge{Route: r, service: im.Service, account: i, imp: j})
			}
		}
	}
	g := graph{}
	for _, e := range cycleCandidates(edges) {
		if path := g.add(e); path != nil {
			what := "the imports form a cycle: " + strings.Join(path, " → ")
			wrong = append(wrong, &Error{e.account, e.imp, what, "remove one of these imports"})
		}
	}
	return wrong
}

func (im *Import) kind() string {
	if im.Service {
		return "service"
	}
	return "stream"
}

// Same reports whether two imports of an account are duplicates. A stream may be imported under
// several subjects, but only once under each.
func (im *Import) Same(o Import) bool { return im.SameExport(o) && im.To == o.To }

// SameExport reports whether both imports refer to the same export.
func (im *Import) SameExport(o Import) bool {
	return im.Service == o.Service && im.Account == o.Account && im.Subject == o.Subject
}
