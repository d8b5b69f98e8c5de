package config

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

func TestConsentCountsInAnyLinkBlock(t *testing.T) {
	const consent, linger = "link { clients: true }\n", "link { linger: \"1s\" }\n"
	included := fmt.Sprintf("include %q\n", "../"+filepath.Base(filepath.Dir(fileWith(t, consent)))+"/"+filepath.Base(fileWith(t, "")))
	for text, want := range map[string]bool{
		consent + linger:                               true,
		linger + consent:                               true,
		consent + linger + linger:                      true,
		consent + "link {}":                            true,
		included + linger:                              true,
		"YES = on\nlink { Clients: $YES }\n" + linger:  true,
		consent + "link { clients: false }":            false,
		consent + "link { clients: false }\n" + linger: false,
		"link { clients: false }\n" + consent + linger: true,
		linger + linger:                                false,
	} {
		c, err := Load(fileWith(t, text), Edge)
		if err != nil || c.Link.Clients != want {
			t.Errorf("%s: want %v, got the error %v", text, want, err)
		}
	}
	_, err := Load(fileWith(t, "authorization { token: abc }\n"+consent+linger), Edge)
	if !strings.Contains(fmt.Sprint(err), ":2: link.clients: cannot be combined with a token") {
		t.Errorf("a token beside the consent: %v", err)
	}
}
