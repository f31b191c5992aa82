import { slot } from '../pay.js';

const parts = document.querySelectorAll('li');
const write = (id, text) => { document.getElementById(id).textContent = text; };

async function refresh() {
  const key = JSON.parse(localStorage.getItem(slot))?.key;
  const { up, responses, charges } = await (await fetch(`state/${key}`)).json();
  const lines = (responses ?? []).map((text, i) => `${i + 1}. ${text}`);
  write('requests', lines.length);
  write('charges', charges ?? '?');
  write('log', lines.slice(-6).join('\n') || 'None yet.');
  for (const part of parts) {
    const button = part.lastElementChild;
    part.classList.toggle('down', !up[part.id]);
    button.value = up[part.id] ? 'stop' : 'start';
    button.textContent = button.dataset[button.value];
  }
}

for (const { id, lastElementChild: button } of parts) {
  button.addEventListener('click', () => fetch(`${id}/${button.value || 'stop'}`, { method: 'POST' }));
}
for (;;) {
  await refresh().catch(() => write('log', 'The demo does not answer.'));
  await new Promise((resolve) => setTimeout(resolve, 300));
}
