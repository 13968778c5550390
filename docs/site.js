// Add a copy button to each code block. From a shell or Python session, it copies only the input.

function textToCopy(block) {
  const text = block.textContent;
  const commands = [...text.matchAll(/^\$ ((?:.*\\\n)*.*)/gm)];
  const statements = text.startsWith(">>>") ? [...text.matchAll(/^(?:>>>|\.\.\.) ?(.*)/gm)] : [];
  const input = block.closest(".highlight-console") ? commands : statements;
  return input.length ? input.map((match) => match[1]).join("\n") : text;
}

document.addEventListener("DOMContentLoaded", () => {
  // Browsers offer no clipboard to remote pages without HTTPS.
  if (!navigator.clipboard) return;
  for (const block of document.querySelectorAll(".highlight > pre:not(:has(.viewcode-block))")) {
    const button = Object.assign(document.createElement("button"), { className: "copy", textContent: "Copy" });
    button.addEventListener("click", async () => {
      button.textContent = await navigator.clipboard.writeText(textToCopy(block)).then(() => "Copied", () => "Failed");
      setTimeout(() => (button.textContent = "Copy"), 2000);
    });
    block.after(button);
  }
});
