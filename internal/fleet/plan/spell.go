package plan

import (
	"fmt"
	"strings"
	"unicode"
)

// Spell returns a subject token for a name whose [Token] is of no use, such as "Moskva" for "Москва".
// The result is its own Token, does not begin with "_", and ends with the name's number. Latin,
// Cyrillic and Greek letters are transliterated. Other letters become their code points.
//
// An edge's file can depend on the result, so it must never change.
func Spell(name string) string {
	var b strings.Builder
	for _, r := range name {
		lower := unicode.ToLower(r)
		switch latin, known := transliterations[lower]; {
		case r <= unicode.MaxASCII:
			b.WriteRune(r)
		case known && r != lower && latin != "":
			b.WriteString(strings.ToUpper(latin[:1]) + latin[1:])
		case known:
			b.WriteString(latin)
		case unicode.Is(unicode.Inherited, r): // a combining accent
		case unicode.In(r, unicode.Letter, unicode.Mark, unicode.Number):
			fmt.Fprintf(&b, "u%04x_", r)
		default:
			b.WriteByte(' ')
		}
	}
	token := strings.TrimLeft(Token(b.String()), "_")
	if token == "" && name != "" {
		return fmt.Sprintf("x%x_", name)
	}
	return token
}

var transliterations = func() map[rune]string {
	const table = "àáâãäåāăąаαά=a çćč=c ďđðдδ=d èéêëēėęěеёэεέ=e ğģгґγ=g ìíîïīįıиіιίϊηή=i ķкκ=k ĺļľłлλ=l ñńņňнν=n " +
		"òóôõöøōőоοόωώ=o ŕřрρ=r śşšșсσς=s ţťțтτ=t ùúûüūůűųуў=u ýÿйыυύϋ=y źżžзζ=z æ=ae œ=oe ß=ss þθ=th " +
		"б=b вβ=v жђ=zh мμ=m пπ=p фφ=f х=kh цћ=ts чχ=ch ш=sh щ=shch ю=yu я=ya є=ye ї=yi ј=j љ=lj њ=nj џ=dz ξ=x ψ=ps ъь="
	m := map[rune]string{}
	for entry := range strings.FieldsSeq(table) {
		letters, latin, _ := strings.Cut(entry, "=")
		for _, r := range letters {
			m[r] = latin
		}
	}
	return m
}()
