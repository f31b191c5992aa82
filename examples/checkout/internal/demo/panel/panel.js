import { slot } from '../pay.js';

const parts = document.querySelectorAll('ul li');
const write = (id, text) => { document.getElementById(id).textContent = text; };

// tell appends new events instead of redrawing the list, so that a screen reader announces each event only once.
function tell(story) {
  const list = document.getElementById('story');
  for (const { at, tone, title, text } of story.slice(list.children.length)) {
    const item = document.querySelector('template').content.firstChild.cloneNode(true);
    const seconds = (new Date(at) - new Date(story[0].at)) / 1000;
    [title, `${seconds.toFixed(1)} s`, text].forEach((words, i) => (item.children[i].textContent = words));
    item.className = tone;
    list.append(item);
  }
}

async function refresh() {
  const key = JSON.parse(localStorage.getItem(slot))?.key;
  const { up, responses, charges, story } = await (await fetch(`state/${key}`)).json();
  const lines = (responses ?? []).map((text, i) => `${i + 1}. ${text}`);
  write('requests', lines.length);
  write('charges', charges ?? '?');
  write('log', lines.slice(-6).join('\n') || 'None yet.');
  tell(story ?? []);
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
new ResizeObserver(() => (frameElement.style.height = `${document.body.offsetHeight + 1}px`)).observe(document.body);
for (;;) {
  await refresh().catch(() => write('log', 'The demo is not responding.'));
  await new Promise((resolve) => setTimeout(resolve, 300));
}
