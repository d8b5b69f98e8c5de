// The login. A credentials file never leaves the browser: its key signs the server's nonce.
import { $, announce, put, verdict } from './draw.js';

const form = $('login'), fields = form.elements;

// ask returns the accepted kinds of credentials, and a new nonce to sign.
async function ask() {
  const answer = await fetch('login');
  if (!answer.ok) throw new Error(answer.statusText);
  return answer.json();
}

// show displays the login form.
export async function show() {
  const ways = await ask(), any = ways.password || ways.token || ways.file, first = form.hidden;
  for (const [name, on] of Object.entries({ user: ways.password, password: ways.password, token: ways.token, file: ways.file })) {
    fields[name].parentNode.hidden = !on;
  }
  form.hidden = !any;
  $('readable').hidden = isSecureContext;
  if (any) announce(verdict('', 'Log in', 'This page is for those who look after the server.'));
  else announce(verdict('', 'Nobody can log in yet', 'To look from the machine itself, set `http: "127.0.0.1:' + (location.port || 8222) + '"` in place of `-m`, and restart.',
    'Or add a user with a password who may subscribe to `>`, in the system account if there is one.'));
  if (first && any) [...fields].find(field => !field.parentNode.hidden).focus();
}

// --- nkeys: base32 of a prefix, 32 bytes and a checksum.
const letters = 'ABCDEFGHIJKLMNOPQRSTUVWXYZ234567';
function decode(text) {
  const bits = [...text].map(letter => letters.indexOf(letter).toString(2).padStart(5, '0')).join('');
  return Uint8Array.from(bits.match(/.{8}/g), byte => parseInt(byte, 2));
}
function encode(bytes) {
  const bits = [...bytes].map(byte => byte.toString(2).padStart(8, '0')).join('');
  return bits.match(/.{1,5}/g).map(five => letters[parseInt(five.padEnd(5, '0'), 2)]).join('');
}
function checksum(bytes) {
  let sum = 0;
  for (const byte of bytes) {
    sum ^= byte << 8;
    for (let i = 0; i < 8; i++) sum = (sum & 0x8000 ? sum << 1 ^ 0x1021 : sum << 1) & 0xffff;
  }
  return [sum & 255, sum >> 8];
}
const base64 = bytes => btoa(String.fromCharCode(...bytes)).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');

// sign returns the login request for a credentials file, with the signed nonce.
async function sign(text) {
  if (!isSecureContext) throw new Error('A credentials file needs an encrypted connection: open this page by https.');
  const seed = text.match(/\bSU[A-Z2-7]{56}\b/)?.[0], jwt = text.match(/\beyJ[\w-]+\.[\w-]+\.[\w-]+/)?.[0];
  if (!seed) throw new Error('There is no user\'s key in this file.');
  const head = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];  // PKCS #8 of an Ed25519 key
  const key = await crypto.subtle.importKey('pkcs8', Uint8Array.from([...head, ...decode(seed).slice(2, 34)]), 'Ed25519', true, ['sign']);
  const { nonce } = await ask(), signature = base64(new Uint8Array(await crypto.subtle.sign('Ed25519', key, new TextEncoder().encode(nonce))));
  if (jwt) return { jwt, nonce, signature };
  const { x } = await crypto.subtle.exportKey('jwk', key);
  const bytes = [20 << 3, ...Uint8Array.from(atob(x.replaceAll('-', '+').replaceAll('_', '/')), letter => letter.charCodeAt(0))];
  return { nkey: encode([...bytes, ...checksum(bytes)]), nonce, signature };
}

async function send() {
  const [file] = fields.file.files;
  const shown = file ? await sign(await file.text()) : { user: fields.user.value, password: fields.password.value, token: fields.token.value };
  const answer = await fetch('login', { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(shown) });
  if (!answer.ok) throw new Error((await answer.json()).error);
}

// start calls done after each login or logout.
export function start(done) {
  form.addEventListener('submit', async event => {
    event.preventDefault();
    fields[fields.length - 1].disabled = true;
    put($('refused'), '');
    try {
      await send();
      form.reset();
      form.hidden = true;
      done();
    } catch (error) {
      put($('refused'), error.message);
    } finally {
      fields[fields.length - 1].disabled = false;
    }
  });
  $('logout').addEventListener('click', async () => {
    await fetch('logout', { method: 'POST' });
    done();
  });
}
