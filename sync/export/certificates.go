package export

import (
	"iter"
	"strings"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/mqttsession"
	"petiole/sync/reduce"
)

// CertificatesOf finds the copies of Sparkplug's births among an account's retained messages.
func CertificatesOf(e *jetstream.Engine, account string) reduce.Certificates {
	return func(pattern string) iter.Seq[reduce.Certificate] {
		return func(yield func(reduce.Certificate) bool) {
			for q := (&mqttsession.RetainedQuery{Subjects: []string{mqttsession.Certificates + pattern}, Max: 64}); q != nil; {
				page, err := e.ReadRetained(account, *q)
				if err != nil {
					return // the rule reports the missing birth, and asks again at the next message
				}
				for _, m := range page.Messages {
					if !yield(reduce.Certificate{Subject: strings.TrimPrefix(m.Subject, mqttsession.Certificates), Time: m.Stored, Data: m.Data}) {
						return
					}
				}
				q = page.Next
			}
		}
	}
}

func (s engine) Certificates(r *Rule) reduce.Certificates {
	return CertificatesOf(s.e, r.Results.account())
}

// UseCertificates lets the rule look up the births that it has not read.
func (r *Reduction) UseCertificates(c reduce.Certificates) { r.core.UseCertificates(c) }
