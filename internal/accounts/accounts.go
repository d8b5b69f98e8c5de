// Package accounts says what accounts share: which subjects each exports, what each
// imports of others, and whether that fits together.
//
// An exported stream is heard by others: what is published to it reaches the
// subscribers of accounts that import it. An exported service is asked by others: their
// requests reach its subscribers, and the answers go back. A service flows from the
// importing account to the exporting one, a stream the other way.
package accounts

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"petiole/internal/subject"
	"petiole/internal/subject/transform"
)

// Account is an account with what it shares.
type Account struct {
	Name    string
	Exports []Export
	Imports []Import
}

// Export lets other accounts import a subject.
type Export struct {
	Subject string
	Service bool
	// Accounts are those that may import it; without any, all may.
	Accounts []string
	// Position is the token of the subject, from 1, that has to be the name of the
	// account that imports it; 0: none.
	Position int
	// Private says that only an activated import may have it. Position takes precedence.
	Private bool

	// Of services:
	Answers   Answers
	Threshold time.Duration // how long an answer is waited for; 0: DefaultThreshold
	Latency   Latency
	// AllowTrace has who traces a request learn what becomes of it here. Of a stream the
	// import says that.
	AllowTrace bool
}

// Latency has the exporting account told on Subject how long a service takes; empty: not.
type Latency struct {
	Subject string
	// Sampling is how many requests of 100 are measured. Those whose headers want it are,
	// too.
	Sampling int
}

// Answers is how many messages answer a request to a service.
type Answers int

// Ways of answering. Both of the latter end with an empty message.
const (
	Single Answers = iota
	Stream
	Chunked
)

// DefaultThreshold is the default of Export.Threshold.
const DefaultThreshold = 2 * time.Minute

// Import has subscribers of an account hear a stream of another, or its requests be
// answered there.
type Import struct {
	Service bool
	Account string // that exports it
	Subject string // there
	// To is the subject in the importing account; empty: the same. For the wildcards of
	// Subject it has "*", in their order, or $1, $2, ... in another.
	To    string
	Share bool // of services: the exporting account learns who asks
	// AllowTrace, of streams, has who traces a message learn who gets it here.
	AllowTrace bool
	// Activated says that the exporting account has given it a token that is valid now.
	Activated bool
}

// A Route is the way of a message from one account into another.
type Route struct {
	From, Into string // accounts
	Source     string // subjects that take it, in From; may have wildcards
	to         string // subject in Into, if there is no transform
	transform  *transform.Transform
}

// AppendTo appends to dst what subj is in the other account.
func (r *Route) AppendTo(dst []byte, subj string) []byte {
	if r.transform == nil {
		return append(dst, r.to...)
	}
	return r.transform.AppendTo(dst, subj)
}

// Errors of [Import.Route].
var (
	ErrSubject    = errors.New("is not a valid subject")
	ErrFunction   = errors.New("the exporting account's subject may have wildcards, but no mapping functions or references")
	ErrReferences = errors.New("does not refer to each wildcard * of the subject once")
	ErrTail       = errors.New("ends in > if the subject does, and only then")
)

// Route returns the way of messages that the account of that name imports.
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
			return r, nil // all that is asked there goes to one subject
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
	if im.Service { // from here to there: $n is where the n-th wildcard there stands here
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

// computed reports whether a transform would replace a token of the exporting account's subject.
// Requests would then arrive on another subject than the one that the export was checked against.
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

// references returns the numbers of the wildcards that the tokens of pattern refer to, and
// the pattern with "*" in their place. A "*" refers to the next one.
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

// Error is an import that cannot be had.
type Error struct {
	Account, Import int // which one
	What, Remedy    string
}

func (e *Error) Error() string { return e.What }

// Check returns what is wrong with the imports of all accounts together.
func Check(list []Account) (wrong []*Error) {
	offers := make(map[string]*Offer, len(list))
	for i := range list {
		offers[list[i].Name] = list[i].Offer()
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
			if im.Service { // an account answers a request once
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
	for _, e := range suspects(edges) {
		if path := g.add(e); path != nil {
			what := "messages would go round in circles: " + strings.Join(path, " → ")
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

// Same reports whether two imports of an account are one: a stream may be had under
// several subjects, but not twice under one.
func (im *Import) Same(o Import) bool { return im.SameExport(o) && im.To == o.To }

// SameExport reports whether both import the same.
func (im *Import) SameExport(o Import) bool {
	return im.Service == o.Service && im.Account == o.Account && im.Subject == o.Subject
}
