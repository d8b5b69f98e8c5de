package mosquitto

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"petiole/internal/base/saved"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/topic"
)

// ACL is an access control list. It is immutable.
type ACL struct {
	users    map[string]*grants // the lines "topic"; "" has those of anonymous clients
	patterns []pattern
	// Typos lists the lines that probably deny less than their author meant.
	Typos []*LineError
}

type access uint8

const (
	read access = 1 << iota
	write
	deny
)

var accesses = map[string]access{"read": read, "write": write, "readwrite": read | write, "deny": deny}

// pattern is a line "pattern". Its filter may contain %u and %c.
type pattern struct {
	access access
	filter string
}

// grants holds the subjects of some lines.
type grants struct {
	read, write, deny entries
	replies           []string // those of read that name the first level of replySubjects
}

// replySubjects are where NATS clients get their replies, which include the contents of streams and buckets. They do
// not exist under mosquitto, so a line that begins with a wildcard does not permit reading them.
var replySubjects = []string{"_INBOX.>", guard.ResponsePrefix + ">"}

func isReply[T topic.Chars](subject T) bool {
	return len(subject) > 0 && subject[0] == '_' && (guard.HasPrefix(subject, "_INBOX.") || guard.HasPrefix(subject, guard.ResponsePrefix))
}

// entries is a list of subjects. A filter that begins with a wildcard matches no topic that begins with
// "$", so the filters that do begin with it are kept apart.
type entries struct{ plain, dollar []string }

func (e *entries) add(f topic.Filter) {
	if f.Subject[0] == '$' {
		e.dollar = append(e.dollar, f.Subjects()...)
	} else {
		e.plain = append(e.plain, f.Subjects()...)
	}
}

func (e *entries) match(subject []byte) bool {
	if len(subject) > 0 && subject[0] == '$' {
		return guard.Matches(e.dollar, subject, "")
	}
	return guard.Matches(e.plain, subject, "")
}

func (g *grants) add(a access, f topic.Filter) {
	if a&read != 0 {
		g.read.add(f)
		if isReply(f.Subject) {
			g.replies = append(g.replies, f.Subject)
		}
	}
	if a&write != 0 {
		g.write.add(f)
	}
	if a&deny != 0 {
		g.deny.add(f)
	}
}

// ParseACL reads an access control list. One bad line fails it, because that may be a denial.
func ParseACL(file []byte) (*ACL, *LineError) {
	acl, user := &ACL{users: map[string]*grants{}}, ""
	for n, line := range Lines(file) {
		keyword, rest := cutWord(line)
		switch {
		case saved.HasZeros([]byte(keyword)):
			return nil, zerosIn(n)
		case !slices.Contains([]string{"user", "topic", "pattern"}, keyword):
			return nil, &LineError{n, "the line does not begin with user, topic or pattern", "correct it, or begin it with #"}
		case rest == "":
			return nil, &LineError{n, keyword + " has no value", "add one"}
		case keyword == "user":
			if strings.Contains(strings.ReplaceAll(rest, "\t", " "), " #") {
				acl.Typos = append(acl.Typos, &LineError{n, "the comment is part of the user's name", "move it to a line of its own"})
			}
			user = rest
			continue
		case accesses[rest] != 0:
			acl.Typos = append(acl.Typos, &LineError{n, fmt.Sprintf("the line has no topic after %s, so it permits the topic %q", rest, rest), "add the topic"})
		}
		a := read | write
		if word, filter := cutWord(rest); filter != "" { // a filter with blanks needs the word before it
			a, rest = accesses[word], filter
			if a == 0 {
				return nil, &LineError{n, fmt.Sprintf("%.40q is no kind of access", word), "write read, write, readwrite or deny before the topic"}
			}
		}
		if what, remedy := typoIn(keyword, rest); a == deny && what != "" {
			acl.Typos = append(acl.Typos, &LineError{n, what, remedy})
		}
		f, err := topic.ParsePattern(rest)
		switch {
		case err != nil:
			return nil, &LineError{n, err.Error(), "correct the topic"}
		case keyword == "pattern":
			acl.patterns = append(acl.patterns, pattern{a, rest})
		default:
			if acl.users[user] == nil {
				acl.users[user] = &grants{}
			}
			acl.users[user].add(a, f)
		}
	}
	return acl, nil
}

// typoIn describes a filter that is valid, but seems to be written in another syntax. It returns "" for any other.
func typoIn(keyword, filter string) (what, remedy string) {
	tokens := strings.FieldsFunc(filter, func(r rune) bool { return r == '/' || r == '.' })
	switch {
	case slices.Contains(tokens, "*") || slices.Contains(tokens, ">"):
		return "* and > are no wildcards in a topic, so the line denies only a topic with that character", "write + or #, and / between levels"
	case keyword == "topic" && (strings.Contains(filter, "%u") || strings.Contains(filter, "%c")):
		return "%u and %c are not replaced in a line that begins with topic", "begin it with pattern"
	case strings.ContainsAny(filter[:1], `"'`):
		return "the quotes are part of the topic", "remove them"
	case strings.Contains(filter, ","):
		return "the comma is part of the topic", "write one line for each topic"
	case strings.HasPrefix(filter, "$share/"):
		return "a line sees the topic without $share/GROUP/, so this one denies no shared subscription", "remove these two levels"
	}
	return "", ""
}

// cutWord also cuts at a no-break space, which would otherwise make a topic of "deny TOPIC".
func cutWord(s string) (word, rest string) {
	if i := strings.IndexFunc(s, unicode.IsSpace); i >= 0 {
		return s[:i], strings.TrimSpace(s[i:])
	}
	return s, ""
}

// Rights are the topics of one client. They are immutable.
type Rights struct{ own, patterns grants }

// For returns the rights of a client. user is empty if it is anonymous.
//
// A name that is not one plain level fills no pattern, so it cannot widen one. If a denial needs it, no
// pattern permits anything.
func (a *ACL) For(user, clientID string) *Rights {
	r := &Rights{}
	fill := strings.NewReplacer("%u", user, "%c", clientID)
	if own := a.users[user]; own != nil {
		r.own = *own
	}
	for _, p := range a.patterns {
		named := strings.Contains(p.filter, "%u")
		if named && user == "" {
			continue
		}
		badID := strings.Contains(p.filter, "%c") && strings.ContainsAny(clientID, "+#/")
		badUser := named && strings.ContainsAny(user, "+#/")
		f, err := topic.ParsePattern(fill.Replace(p.filter))
		filled := !badID && err == nil
		leadsToReplies := isReply(f.Subject) && !isReply(strings.Replace(p.filter, "/", ".", 1))
		switch {
		case filled && p.access != deny && leadsToReplies: // a name must not lead to replies
		case filled && !badUser:
			r.patterns.add(p.access, f)
		case p.access == deny:
			return &Rights{own: r.own}
		}
	}
	return r
}

// AllowAll reports whether the client may read and write every topic that "#" matches.
func (r *Rights) AllowAll() bool {
	all := func(own, patterns entries) bool {
		return slices.Contains(own.plain, ">") || slices.Contains(patterns.plain, ">")
	}
	deniesNone := len(r.own.deny.plain)+len(r.patterns.deny.plain) == 0
	return deniesNone && all(r.own.read, r.patterns.read) && all(r.own.write, r.patterns.write)
}

// MayPublish reports whether the client may publish to subject.
func (r *Rights) MayPublish(subject []byte) bool {
	return r.permits(subject, &r.own.write, &r.patterns.write)
}

// Denies reports whether a line `deny` names the subject.
func (r *Rights) Denies(subject []byte) bool {
	return r.own.deny.match(subject) || r.patterns.deny.match(subject)
}

// MayReceive reports whether the client may get a message on subject.
func (r *Rights) MayReceive(subject []byte) bool {
	if isReply(subject) {
		return r.permits(subject, &entries{plain: r.own.replies}, &entries{plain: r.patterns.replies})
	}
	return r.permits(subject, &r.own.read, &r.patterns.read)
}

// Readable is [Rights.MayReceive] for the topics of a filter. One of the results must permit a subject.
func (r *Rights) Readable(f topic.Filter) (list []guard.Permission) {
	of := func(e entries) []string {
		if f.Subject[0] == '$' {
			return e.dollar
		}
		return e.plain
	}
	add := func(g *grants, denied []string) {
		if allowed := of(g.read); len(allowed) > 0 {
			list = append(list, guard.Permission{Allow: allowed, Deny: slices.Concat(denied, replySubjects)})
		}
		if len(g.replies) > 0 {
			list = append(list, guard.Permission{Allow: g.replies, Deny: denied})
		}
	}
	add(&r.own, of(r.own.deny))
	add(&r.patterns, slices.Concat(of(r.own.deny), of(r.patterns.deny)))
	return list
}

// permits asks the user's own lines first, and then the patterns. Within each, a denial wins.
func (r *Rights) permits(subject []byte, own, patterns *entries) bool {
	switch {
	case r.own.deny.match(subject):
		return false
	case own.match(subject):
		return true
	case r.patterns.deny.match(subject):
		return false
	}
	return patterns.match(subject)
}
