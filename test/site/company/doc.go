// Package company does at random what the people of a company do, on [petiole/test/site]. It then
// checks four laws against what the clients saw. test/site/README.md describes the laws and the commands.
package company
