package secret

import (
	"strings"
	"testing"
)

// A hash never works as the password.
func TestHashesOfOtherPrograms(t *testing.T) {
	const pbkdf2 = "$7$101$grtEqtbrXVvm+9Tr$nQvURXYQrJpkZcmhnmOI9cW0QBp98df8F7e19utt71mbGTVpyw1GzXz8DH5kRJPFnWszIzmQ4Qk7dOqCobKKNA=="
	for hash, verified := range map[string]bool{
		pbkdf2: true,
		"$6$vmsesl0LIsp5KzrZ$7ZlCMqMnwCwowZIZhV7wMBPxR+Xya1lrMj31B2DXT2UrnD1Ob6TIOdXW+u6T7lJuueUVga2TjRCea+5fOH8eJg==": true,
		pbkdf2[:60]: false,
		strings.Replace(pbkdf2, "101", "99999999999", 1):                                         false,
		"$argon2id$v=19$m=19456,t=2,p=1$c2FsdHNhbHQ$MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY": false,
		"$5$salt$0123456789abcdefghijklmnopqrstuvwxyz./ABCDE":                                    false,
	} {
		if Matches(hash, "secret") != verified || Matches(hash, hash) || Matches(hash, "") || IsHash(hash) != verified || Unverifiable(hash) == verified {
			t.Errorf("%s: want verified %t", hash, verified)
		}
		if got := MaskKeys("a " + hash + " b"); got != "a "+Redacted+" b" {
			t.Errorf("masked as %s", got)
		}
	}
	for _, hash := range []string{pbkdf2, "$2a$04$" + strings.Repeat("a", 53)} {
		for _, form := range []string{"dev:H", "H ", " H", "'H'", "{CRYPT}H", "dev:H:19000:0:::", "a:H\nb:H", "\u00a0H"} {
			if text := strings.ReplaceAll(form, "H", hash); Matches(text, text) || !Unverifiable(text) {
				t.Errorf("%q is a password", text)
			}
		}
	}
	for _, password := range []string{"$6", "$7$ave$money", "a$6$b$0123456789abcdef"} {
		if !Matches(password, password) || Unverifiable(password) {
			t.Errorf("%s is no password", password)
		}
	}
}
