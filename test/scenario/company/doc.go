// Package company does at random what the people of a company do, on [petiole/test/scenario]. It then
// checks four laws against what the clients saw. test/scenario/README.md describes the laws and the commands.
package company
