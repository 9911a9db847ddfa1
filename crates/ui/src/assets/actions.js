// Login, logout, and the dialog of actions. The server renders the dialog's content.
'use strict';
(() => {
  const UNREACHABLE = 'The manager did not answer. Look whether the change happened before you repeat it.';

  // Returns the text of the answer. Throws the sentence of a refusal.
  async function send(method, address, headers = {}) {
    let response, text;
    try {
      response = await fetch(address, { method, headers });
      text = await response.text();
    } catch {
      throw new Error(UNREACHABLE);
    }
    if (response.ok) return text;
    const refusal = new DOMParser().parseFromString(text, 'text/html').querySelector('.refused');
    throw new Error(refusal?.textContent || 'The session has ended. Log in again with `swarm ui`.');
  }

  const login = document.getElementById('login');
  if (login) {
    const button = login.querySelector('button');
    let token = '';
    const readLink = () => {
      if (location.pathname !== '/login' || !location.hash) return;
      token = location.hash.slice(1);
      document.getElementById('no-link').hidden = true;
      document.getElementById('link').hidden = false;
    };
    button.addEventListener('click', async () => {
      button.disabled = true;
      try {
        localStorage.csrf = await send('POST', '/login', { authorization: `Bearer ${token}` });
        location.replace('/');
      } catch (error) {
        login.querySelector('.refused').textContent = error.message;
        button.disabled = false;
      }
    });
    addEventListener('hashchange', readLink);
    readLink();
    if (token && 'now' in login.dataset) button.click();
    return;
  }

  const dialog = document.createElement('dialog');
  dialog.className = 'question';
  document.body.append(dialog);

  // A question shows its times in the browser's zone.
  const zone = encodeURIComponent(Intl.DateTimeFormat().resolvedOptions().timeZone);
  const question = (address) => send('GET', `${address}&zone=${zone}`);
  const timeFields = () => dialog.querySelectorAll('input[type=datetime-local]');

  function show(html) {
    dialog.innerHTML = html;
    const localNow = new Date(Date.now() - new Date().getTimezoneOffset() * 60000);
    for (const field of timeFields()) field.value = field.max = localNow.toISOString().slice(0, 19);
    if (!dialog.open) dialog.showModal();
    const first = dialog.querySelector('[autofocus]');
    first?.focus();
    first?.select?.();
  }

  // Shows the answer to a request in the dialog. The button stays disabled meanwhile.
  async function load(button, request) {
    button.disabled = true;
    try {
      const html = await request;
      if (html) show(html);
    } catch (error) {
      show(`<form method=dialog><h2>Not done</h2><p class="refused note bad" role=alert></p>
        <footer><button class=button autofocus>Close</button></footer></form>`);
      dialog.querySelector('.refused').textContent = error.message;
    }
    button.disabled = false;
  }

  async function logOut() {
    localStorage.removeItem('csrf');
    await send('POST', '/logout');
    location.assign('/login');
  }

  document.addEventListener('click', (event) => {
    const button = event.target.closest('button');
    const { ask, run, close, logout } = button?.dataset ?? {};
    if (ask) load(button, question(ask));
    const typed = button?.form?.elements.typed;
    if (run && (!typed || typed.reportValidity())) {
      const address = typed ? `${run}&typed=${encodeURIComponent(typed.value.trim())}` : run;
      load(button, send('POST', address, { 'x-csrf-token': localStorage.csrf ?? '' }));
    }
    if (close !== undefined) dialog.close();
    if (logout !== undefined) load(button, logOut());
  });

  dialog.addEventListener('submit', (event) => {
    const form = event.target;
    if (!form.dataset.next) return;
    event.preventDefault();
    const values = new URLSearchParams(new FormData(form));
    for (const field of timeFields()) values.set(field.name, new Date(field.value) / 1000);
    load(form.querySelector('.primary'), question(`${form.dataset.next}&${values}`));
  });
})();
